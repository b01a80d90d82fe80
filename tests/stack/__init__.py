"""The local stack: two PostgreSQL servers, Kafka and a Schema Registry as plain processes.

`bin/stack` is its command line. One file, one concept: `layout` (where things are and how they
are remembered), `ports`, `processes`, `packages` (Debian's), `binaries` (the servers' own),
`certificates`, one file for each kind of server, and `control`, which puts them together. The
production site is a stack with other servers: Patroni pairs, three brokers and their monitoring.
"""

import sys

if sys.version_info < (3, 14):
    sys.exit(f"The scripts need Python 3.14 or later, but {sys.executable} is older. "
             "Put a newer python3 first on PATH.")
