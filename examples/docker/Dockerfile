# Build from the root of the repository:
#   docker build -f examples/docker/Dockerfile -t incumbent .
FROM python:3.15-slim

COPY pyproject.toml README.md LICENSE /tmp/incumbent/
COPY src /tmp/incumbent/src

# Add the extra of your engine if it has one, as in "/tmp/incumbent[postgres]".
RUN pip install --no-cache-dir /tmp/incumbent && rm -r /tmp/incumbent

# Whichever user the container runs as can write to /data and to the guard's directory.
RUN useradd --uid 10001 incumbent && install -d -m 1777 /data /run/incumbent
USER 10001

ENTRYPOINT ["incumbent"]
CMD ["--help"]
