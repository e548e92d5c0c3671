CREATE TABLE person (id int PRIMARY KEY, name text, age int, CHECK (id > 0) NOT VALID)
INSERT INTO person VALUES (1, NULL, -1), (2, 'b', 2)
ALTER TABLE person ADD CONSTRAINT named CHECK (name IS NOT NULL) NOT VALID, ADD CONSTRAINT born CHECK (age >= 0) NOT VALID
SELECT conname, convalidated, pg_get_constraintdef(oid) LIKE '%NOT VALID' FROM pg_constraint
  WHERE conrelid = 'person'::regclass AND contype = 'c' ORDER BY 1
INSERT INTO person VALUES (3, NULL, 3)
UPDATE person SET age = 1 WHERE id = 1
ALTER TABLE person VALIDATE CONSTRAINT named
ALTER TABLE person ALTER age TYPE bigint USING age * 2
ALTER TABLE person RENAME CONSTRAINT born TO aged
BEGIN; UPDATE person SET name = 'a', age = 0 WHERE id = 1; ALTER TABLE person VALIDATE CONSTRAINT named; ROLLBACK
SELECT conname, convalidated FROM pg_constraint WHERE conrelid = 'person'::regclass AND contype = 'c' ORDER BY 1
DELETE FROM person WHERE id = 1
ALTER TABLE person VALIDATE CONSTRAINT named
SELECT conname, convalidated FROM pg_constraint WHERE conrelid = 'person'::regclass AND contype = 'c' ORDER BY 1
