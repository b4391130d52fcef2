FROM postgres:17-trixie
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates patroni python3-consul pgbackrest \
    && rm -rf /var/lib/apt/lists/*
