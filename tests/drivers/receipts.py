"""Writes with psycopg and SQLAlchemy. tests/stack/drivers.py describes the arguments and output."""

import itertools
import os
import sys
import threading
import time

import sqlalchemy as sa

STATE = sa.Enum("new", "paid", name="state")
RECEIPTS = sa.table("receipts", sa.column("name"), sa.column("state", STATE))


def write_receipts(route, url):
    options = {"prepare_threshold": None} if route == "pooled" else {}
    pool = sa.create_engine(url.replace("postgres:", "postgresql+psycopg:"), connect_args=options)
    for number in itertools.count():
        name = f"{route}/psycopg/{number}"
        try:
            with pool.begin() as session:
                session.execute(RECEIPTS.insert().values(name=name, state="paid"))
            os.write(1, f"written {name}\n".encode())
        except sa.exc.DBAPIError as error:
            os.write(1, f"failed {name} {error.orig}\n".encode())
        time.sleep(0.5)


for argument in sys.argv[1:]:
    threading.Thread(target=write_receipts, args=argument.split("=", 1)).start()
threading.Event().wait()
