"""A small Kafka: topics with partitions, each led by one of its in-sync replicas.

`broker`: a server. `producer` and `consumer`: the clients. `requests`: what clients and brokers say. `demo` kills, stops and cuts off brokers
under load, `relays` are its network, and `judge` reads what the clients wrote down.
"""
