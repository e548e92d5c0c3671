// The statements that version 0.1.0 cannot run, and that a cluster therefore rejects until CLUSTER UPGRADE.
export const NEEDS_UPGRADE = /needs CLUSTER UPGRADE, because the cluster still uses format 26/;

/** Returns such statements for a directory of backups and an existing table. */
export const newStatements = (backups: string, table: string, trigger: string) => [
  `SHOW BACKUPS IN '${backups}'`,
  `VERIFY BACKUP FROM '${backups}/old'`,
  `RESTORE DATABASE FROM SCHEDULE nightly IN '${backups}' TO LATEST`,
  `RESTORE TABLE ${table} FROM SCHEDULE nightly IN '${backups}' TO LATEST`,
  `ALTER TRIGGER ${trigger} ON ${table} RENAME TO renamed`,
  `DELETE FROM ${table} WHERE bit_count(int4send(0)) > 0`,
  `ALTER TABLE ${table} ADD CHECK (get_bit(id::text::bytea, 0) >= 0)`,
  `CREATE INDEX ON ${table} (int8send(id))`,
  `CREATE VIEW patched AS SELECT overlay('ab'::bytea PLACING 'c' FROM 1) AS bytes`,
  'DO $$ BEGIN SET LOCAL search_path = public; END $$',
];
