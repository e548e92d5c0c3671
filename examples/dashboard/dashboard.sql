CREATE NAMESPACE IF NOT EXISTS cafe;
CREATE TABLE IF NOT EXISTS cafe.sales (
  id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(),
  item TEXT NOT NULL,
  price DECIMAL(6,2) NOT NULL,
  sold_at TIMESTAMP DEFAULT NOW()
) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC');

-- `till` inserts the sales and `viewer` reads them. Change the passwords if other people can reach the server.
CREATE USER IF NOT EXISTS 'till' WITH PASSWORD 'Change-Me-7!' ROLE 'service';
CREATE USER IF NOT EXISTS 'viewer' WITH PASSWORD 'Change-Me-7!' ROLE 'user';
