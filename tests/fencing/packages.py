"""Packages that only a few tests of the fences need. `installed` fetches them."""

DRIVERS = ("psycopg2-binary==2.9.13", "pg8000==1.31.8", "asyncpg==0.32.0", "psycopg-pool==3.3.4")
S3 = ("moto[s3]==5.2.7",)
