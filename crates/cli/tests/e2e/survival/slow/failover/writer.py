"""Inserts rows over one connection with libpq's defaults, and records each acknowledgement outside the machine."""

import os
import time
import uuid

import psycopg2

INSERT = "INSERT INTO t VALUES (%s) RETURNING substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"

with open(f"/acks/{os.environ['NODE']}", "a", buffering=1) as log:
    while True:
        try:
            connection = psycopg2.connect(host="db.service.floe", user="shop", password="secret")
            connection.autocommit = True
            cursor = connection.cursor()
            while True:
                row, sent = str(uuid.uuid4()), time.time()
                cursor.execute(INSERT, [row])
                log.write(f"{row} {sent} {time.time()} {cursor.fetchall()[0][0]}\n")
                time.sleep(0.1)
        except psycopg2.Error as error:
            print(time.time(), error, flush=True)
            time.sleep(0.2)
