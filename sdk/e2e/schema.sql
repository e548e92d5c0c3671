CREATE NAMESPACE IF NOT EXISTS e2e;
CREATE USER TABLE IF NOT EXISTS e2e.slots (
  kind TEXT PRIMARY KEY CHECK (kind IN ('recovery', 'passphrase', 'pairing')),
  key_id TEXT NOT NULL,
  data BYTES NOT NULL,
  created_at TIMESTAMP NOT NULL DEFAULT NOW()
);
