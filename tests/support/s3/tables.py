"""`python -I tests/support/s3/tables.py WORK [ARGUMENT...]` runs work with large S3 clients, which are installed in
`.venv-clients`.

The clients take endpoint and keys from the environment, as `atoll env` prints them.
"""

import os
import sys

ROWS = 1_000_000


def make_bucket(name: str) -> None:
    import s3fs

    s3fs.S3FileSystem().mkdir(name)


def write_set(url: str) -> None:
    """Write a Parquet dataset that is partitioned by day."""
    import pyarrow as pa
    import pyarrow.dataset as ds

    rows = pa.table({"day": [row % 3 for row in range(ROWS)], "row": range(ROWS)})
    ds.write_dataset(rows, url, format="parquet", partitioning=["day"], partitioning_flavor="hive")


def sum_set(url: str) -> None:
    """Print the sum of the rows of day 1."""
    import pyarrow.compute as pc
    import pyarrow.dataset as ds

    rows = ds.dataset(url, format="parquet", partitioning="hive").to_table(filter=ds.field("day") == 1)
    print(pc.sum(rows["row"]).as_py())


def files(bucket: str) -> None:
    """Use s3fs for everyday work: write, read a part, append, copy, move, find and remove files."""
    import s3fs

    system = s3fs.S3FileSystem()
    large = os.urandom(60 << 20)  # large enough for several parts
    with system.open(f"{bucket}/a b/ü%2F", "wb") as file:
        file.write(large)
    with system.open(f"{bucket}/a b/ü%2F", "ab") as file:
        file.write(b"end")
    system.copy(f"{bucket}/a b/ü%2F", f"{bucket}/copy")
    system.mv(f"{bucket}/copy", f"{bucket}/moved")
    assert system.cat(f"{bucket}/moved") == large + b"end"
    with system.open(f"{bucket}/moved") as file:
        file.seek(len(large))
        assert file.read() == b"end"
    assert system.find(bucket) == [f"{bucket}/a b/ü%2F", f"{bucket}/moved"]
    assert system.isdir(f"{bucket}/a b") and not system.exists(f"{bucket}/copy")
    system.rm(bucket, recursive=True)
    assert not system.exists(bucket)


def append(url: str, writer: str, commits: str) -> None:
    """Commit rows to a Delta table one by one. The first commit creates the table."""
    import pyarrow as pa
    from deltalake import write_deltalake

    for row in range(int(commits)):
        write_deltalake(url, pa.table({"writer": [int(writer)], "row": [row]}), mode="append")


def count(url: str) -> None:
    """Print the number of rows in a Delta table before and after its files are compacted."""
    from deltalake import DeltaTable

    table = DeltaTable(url)
    rows = table.to_pyarrow_dataset().count_rows()
    table.optimize.compact()
    table.create_checkpoint()
    print(rows, DeltaTable(url).to_pyarrow_dataset().count_rows())


def writers(url: str) -> None:
    """Print the number of different rows in a Delta table. A commit that was stored twice counts once."""
    from deltalake import DeltaTable

    rows = DeltaTable(url).to_pyarrow_dataset().to_table().to_pylist()
    print(len({(row["writer"], row["row"]) for row in rows}))


def iceberg(url: str) -> None:
    """Create an Iceberg table and append to it twice. Print the numbers of all rows, and of those that a filter finds."""
    import pyarrow as pa
    from pyiceberg.catalog.sql import SqlCatalog

    settings = {"s3.endpoint": os.environ["AWS_ENDPOINT_URL"], "s3.region": os.environ["AWS_REGION"]}
    catalog = SqlCatalog("lake", uri="sqlite:///:memory:", warehouse=url, **settings)
    catalog.create_namespace("lake")
    rows = pa.table({"row": range(1000)})
    table = catalog.create_table("lake.rows", rows.schema, location=url)
    table.append(rows)
    table.append(rows)
    table = catalog.load_table("lake.rows")
    print(table.scan().to_arrow().num_rows, table.scan(row_filter="row < 10").to_arrow().num_rows)


WORKS = {
    work.__name__: work for work in (make_bucket, write_set, sum_set, files, append, count, writers, iceberg)
}

if __name__ == "__main__":
    WORKS[sys.argv[1]](*sys.argv[2:])
