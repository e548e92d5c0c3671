-- The statements that users can run in production. `kalam allow` writes a migration for new ones.

-- The queries of the page.
ALLOW STATEMENT conversations AS $$SELECT * FROM app.conversations ORDER BY updated_at DESC$$;
ALLOW STATEMENT exchanges AS $$
  SELECT p.id, p.position, p.parts, FILE_URL(p.image, 86400) AS link,
    r.id AS reply, r.parts::text AS reply_parts, r.status, r.step, r.approved, r.error
  FROM app.prompts p LEFT JOIN app.replies r ON r.prompt = p.id WHERE p.conversation = $1 ORDER BY p.position$$;
ALLOW STATEMENT change AS $$SELECT change_id, undone_by FROM system.changes WHERE actor = 'backend' AND reason = $1$$;
ALLOW STATEMENT undo_change AS $$UNDO $1$$;
ALLOW STATEMENT memories AS $$SELECT * FROM app.memories ORDER BY id DESC$$;
ALLOW STATEMENT notes AS $$
  SELECT n.id, n.name, count(p.id)::int AS passages, count(p.model)::int AS vectors
  FROM app.notes n LEFT JOIN app.passages p ON p.note = n.id GROUP BY n.id, n.name ORDER BY n.id DESC$$;
ALLOW STATEMENT daily_usage AS $$
  SELECT used_writes::int AS used, limit_writes::int AS allowed FROM system.quotas
  WHERE table_name = 'prompts' AND period = 'day'$$;

-- The backend sends this query with the user's own token.
ALLOW STATEMENT search_memories AS $$
  SELECT * FROM app.memories WHERE body @@ question_to_tsquery('english', $1) ORDER BY RANK() DESC LIMIT 20$$;
