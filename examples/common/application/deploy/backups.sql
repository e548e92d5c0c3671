-- Keeps a week of daily backups in storage.backups_path, with a log of the changes between them.
CREATE BACKUP SCHEDULE IF NOT EXISTS nightly TO 'assistant' EVERY '1 day' AT '03:00' KEEP 7 WITH LOG;
