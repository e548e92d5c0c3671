"""Tests that need a sharded cluster, in which Ann's shard is in group 1 and everything else is in group 0."""

from kalamdb import Job, Kalam, Transaction


def test_transactions_follow_their_data(admin: Kalam, table: str) -> None:
    ann = admin.as_user("ann")
    with ann.transaction() as tx:
        tx.insert(table, id=1)
    attempts = []

    def work(tx: Transaction) -> None:
        attempts.append(tx.value("SELECT 1"))
        tx.as_user("ann").insert(table, id=2)

    admin.transact(work)
    assert attempts == [1]
    assert ann.value(f"SELECT count(*) FROM {table}") == 2


def test_workers_and_watches_reach_another_group(admin: Kalam, table: str) -> None:
    admin.execute(f"CREATE TOPIC {table}_q; ALTER TOPIC {table}_q ADD SOURCE {table} ON INSERT WHERE id = 1")
    with Kalam() as db, db.as_user("ann").watch(f"SELECT id FROM {table}") as live:

        @db.worker(f"{table}_q", group="g", start="earliest")
        def handle(job: Job) -> None:
            db.stop()
            with job.once() as tx:
                tx.insert(table, id=2)

        db.as_user("ann").insert(table, id=1)
        db.run()
        assert db.as_user("ann").value(f"SELECT count(*) FROM {table}") == 2
        assert any(len(rows) == 2 for rows in live)
