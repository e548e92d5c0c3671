-- A tool's transaction also advances its reply. An undo of the call reverts the tool's writes, and preserves the
-- conversation. UNDO fails if the transaction wrote any other table without HISTORY.
ALTER TABLE app.conversations SET (HISTORY = 'ignore');
ALTER TABLE app.replies SET (HISTORY = 'ignore');
ALTER TABLE app.steps SET (HISTORY = 'ignore');
ALTER TABLE app.usage SET (HISTORY = 'ignore');
