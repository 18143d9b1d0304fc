"""Packages that only a few tests of the fences need. `installed` fetches them."""

DRIVERS = ("psycopg2-binary==2.9.13", "pg8000==1.31.8", "asyncpg==0.32.0", "psycopg-pool==3.3.4")
ASYNC_DRIVERS = ("asyncpg==0.32.0", "aiomysql==0.3.2", "pymysql==1.2.4", "aiosqlite==0.22.1")
S3 = ("moto[s3]==5.2.7",)
