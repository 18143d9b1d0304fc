"""A distributed cache with clients: ``python -m incumbent.demo.cache``. Its tutorial is `docs/data/cache.md`.

`node`: what a node does with a request. `client`: finds the node for a key. `messages`: what they send each other. `store`: the slow database
behind the cache. `traffic`: clients under load, and what they saw. `judge`: whether that was right. `__main__`: makes nodes fail.
`redis_node` and `resp`: a node for Redis Cluster clients.
"""
