"""ClickHouse for one test, embedded in this process by chdb. It listens on no port.

    python3 -m stack.clickhouse DIRECTORY
"""

import importlib
import json
import sys
from pathlib import Path

from . import service, tools

ENVIRONMENT = "clickhouse"
# chdb reports this after it has created and started a Kafka table, which works nevertheless.
SPURIOUS_ERROR = "Shutdown was called"
ERRORS = """
    SELECT arrayJoin(exceptions.text) AS text FROM system.kafka_consumers
    WHERE database = currentDatabase() AND match(text, 'while (parsing|pushing)')"""


def main() -> None:
    if Path(sys.prefix).name != ENVIRONMENT:
        tools.execute(ENVIRONMENT, ["-B", "-m", "stack.clickhouse", *sys.argv[1:]])
    session = importlib.import_module("chdb.session").Session(sys.argv[1])
    session.query("SET output_format_json_quote_decimals = 1")

    def execute(database: str, statement: str) -> list[object]:
        """Runs a statement in a database, which is created on first use, and returns its rows."""
        session.query(f"CREATE DATABASE IF NOT EXISTS {database}")
        session.query(f"USE {database}")
        try:
            output = session.query(statement, "JSONEachRow").bytes()
        except RuntimeError as error:
            if "ENGINE = Kafka" not in statement or SPURIOUS_ERROR not in str(error):
                raise
            return []
        return [json.loads(line) for line in output.splitlines()]

    def list_errors(database: str) -> list[object]:
        """The errors of messages, which the Kafka engine retries forever. Others are temporary."""
        return execute(database, ERRORS)

    service.serve({}, execute, list_errors)
    session.close()


if __name__ == "__main__":
    main()
