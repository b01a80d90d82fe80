"""Runs the migrations of Django's contrib apps and of Wagtail, while their tables have rows.

    python3 -m stack.django_history URL

Prints "migrated NAME" after each migration.
"""

import importlib
import itertools
import sys
from pathlib import Path
from typing import Any, NamedTuple

from . import tools

ENVIRONMENT = "django"
DJANGO_APPS = ("admin", "auth", "contenttypes", "flatpages", "redirects", "sessions", "sites")
WAGTAIL_APPS = ("admin", "documents", "embeds", "images", "search", "users", "contrib.forms",
                "contrib.redirects", "contrib.search_promotions")
COLUMNS = """
    SELECT c.oid, c.oid::regclass::text, quote_ident(attname), format_type(atttypid, atttypmod),
        attidentity <> '', attnotnull,
        (SELECT format('SELECT max(%I) FROM %s', r.attname, confrelid::regclass)
         FROM pg_constraint JOIN pg_attribute r ON (r.attrelid, r.attnum) = (confrelid, confkey[1])
         WHERE conrelid = c.oid AND conkey[1] = a.attnum LIMIT 1)
    FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
    WHERE relnamespace = 'public'::regnamespace AND relkind = 'r'
        AND relname <> 'django_migrations'
    ORDER BY c.oid, attnum"""


class TableColumn(NamedTuple):
    """A row of `COLUMNS`."""

    table_oid: int
    table: str
    name: str
    type_name: str
    is_identity: bool
    is_required: bool
    parent_query: str | None


class RowWriter:
    """Writes made-up rows, and removes them if they make a migration fail."""

    def __init__(self, url: str) -> None:
        self.psycopg = importlib.import_module("psycopg")
        self.connection = self.psycopg.connect(url, autocommit=True, prepare_threshold=None)
        self.numbers = itertools.count(1001)
        self.filled: dict[int, list[TableColumn]] = {}
        self.conditions: dict[int, list[str]] = {}

    def list_tables(self) -> dict[int, list[TableColumn]]:
        columns = map(TableColumn._make, self.connection.execute(COLUMNS).fetchall())
        groups = itertools.groupby(columns, lambda column: column.table_oid)
        return {oid: list(group) for oid, group in groups}

    def attempt(self, statement: str) -> list[str]:
        """Returns the first column of the result, or nothing if the database refuses the rows."""
        try:
            return [row[0] for row in self.connection.execute(statement).fetchall()]
        except self.psycopg.DatabaseError:
            return []

    def choose_value(self, column: TableColumn, has_nulls: bool) -> str:
        if column.is_identity or (has_nulls and not column.is_required):
            return "DEFAULT"
        if column.parent_query:
            return f"({column.parent_query})"
        number = next(self.numbers)
        # Most casts accept a text of digits.
        texts = {"boolean": "f", "date": "2020-01-01", "jsonb": "{}", "uuid": f"{number:032}",
                 "timestamp with time zone": "2020-01-01"}
        return f"'{texts.get(column.type_name, number)}'::{column.type_name}"

    def fill_tables(self) -> None:
        """Inserts into each table that is new or changed, and updates one of its rows."""
        for oid, columns in self.list_tables().items():
            if self.filled.get(oid) == columns:
                continue
            self.filled[oid] = columns
            table, first, last = columns[0].table, columns[0].name, columns[-1].name
            for has_nulls in (False, True):
                values = ", ".join(self.choose_value(column, has_nulls) for column in columns)
                self.conditions.setdefault(oid, []).extend(self.attempt(
                    f"INSERT INTO {table} VALUES ({values}) "
                    f"RETURNING format('%s::text = %L', $${first}$$, {first})"))
            self.attempt(f"UPDATE {table} SET {last} = {last} "
                         f"WHERE ctid = (SELECT max(ctid) FROM {table}) RETURNING ''")

    def delete_rows(self) -> None:
        """Deletes the made-up rows. Foreign keys can require several passes."""
        deletes = [f"DELETE FROM {columns[0].table} WHERE {' OR '.join(conditions)} RETURNING ''"
                   for oid, columns in self.list_tables().items()
                   if (conditions := self.conditions.get(oid))]
        while sum(len(self.attempt(delete)) for delete in reversed(deletes)):
            pass
        self.filled.clear()

    def truncate_table(self, error: Exception) -> None:
        """Empties the table that the error names. Others have rows that later migrations need."""
        cause: Any = error.__cause__
        if not isinstance(cause, self.psycopg.DatabaseError):
            raise error
        self.connection.execute(f"TRUNCATE {cause.diag.table_name} CASCADE")


def create_executor(url: str) -> Any:
    options = importlib.import_module("psycopg.conninfo").conninfo_to_dict(url)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname"),
                "OPTIONS": options}
    apps = [*(f"django.contrib.{name}" for name in DJANGO_APPS), "taggit", "wagtail",
            *(f"wagtail.{name}" for name in WAGTAIL_APPS)]
    importlib.import_module("django.conf").settings.configure(
        INSTALLED_APPS=apps, SECRET_KEY="test", STATIC_URL="/static/",
        DATABASES={"default": database})
    importlib.import_module("django").setup()
    connection = importlib.import_module("django.db").connection
    return importlib.import_module("django.db.migrations.executor").MigrationExecutor(connection)


def apply_migration(executor: Any, state: Any, migration: Any, writer: RowWriter) -> Any:
    """Returns the project's state after the migration."""
    for is_first_attempt in (True, False):
        try:
            return executor.apply_migration(state.clone(), migration)
        except Exception as error:  # A data migration can raise anything.
            print(f"{migration} is repeated with fewer rows: {error!r}", file=sys.stderr)
            executor.connection.close()
            if is_first_attempt:
                writer.delete_rows()
            else:
                writer.truncate_table(error)
    return executor.apply_migration(state, migration)


def main() -> None:
    if Path(sys.prefix).name != ENVIRONMENT:
        tools.execute(ENVIRONMENT, ["-B", "-m", "stack.django_history", *sys.argv[1:]])
    executor, writer = create_executor(sys.argv[1]), RowWriter(sys.argv[1])
    state = executor.loader.project_state([])
    for migration, _ in executor.migration_plan(executor.loader.graph.leaf_nodes()):
        state = apply_migration(executor, state, migration, writer)
        writer.fill_tables()
        print("migrated", migration, flush=True)


if __name__ == "__main__":
    main()
