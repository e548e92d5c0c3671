-- The statements that users can run in production. `kalam allow` writes a migration for new ones.

-- The queries of the page.
ALLOW STATEMENT conversations AS $$SELECT * FROM app.conversations ORDER BY updated_at DESC$$;
ALLOW STATEMENT exchanges AS $$
  SELECT q.id, q.body AS question, r.body AS reply, r.error, r.stopped
  FROM app.questions q LEFT JOIN app.replies r ON r.question = q.id WHERE q.conversation = $1 ORDER BY q.id$$;
ALLOW STATEMENT memories AS $$SELECT * FROM app.memories ORDER BY id DESC$$;
ALLOW STATEMENT notes AS $$
  SELECT n.id, n.name, count(p.id)::int AS passages, count(p.model)::int AS vectors
  FROM app.notes n LEFT JOIN app.passages p ON p.note = n.id GROUP BY n.id, n.name ORDER BY n.id DESC$$;
ALLOW STATEMENT daily_usage AS $$
  SELECT used_writes::int AS used, limit_writes::int AS allowed FROM system.quotas
  WHERE table_name = 'questions' AND period = 'day'$$;

-- The SQL that the SDK generates for calls and writes.
ALLOW STATEMENT ask AS $$SELECT "app"."ask"("chat" => $1, "question" => $2) r$$;
ALLOW STATEMENT stop AS $$SELECT "app"."stop"("question_id" => $1) r$$;
ALLOW STATEMENT retry AS $$SELECT "app"."retry"("question_id" => $1) r$$;
ALLOW STATEMENT delete_conversation AS $$DELETE FROM "app"."conversations" WHERE "id" = $1 RETURNING *$$;
ALLOW STATEMENT add_memory AS $$INSERT INTO "app"."memories" ("body") VALUES ($1) RETURNING *$$;
ALLOW STATEMENT delete_memory AS $$DELETE FROM "app"."memories" WHERE "id" = $1 RETURNING *$$;
ALLOW STATEMENT add_note AS $$INSERT INTO "app"."notes" ("body", "name") VALUES ($1, $2)$$;
ALLOW STATEMENT delete_note AS $$DELETE FROM "app"."notes" WHERE "id" = $1$$;

-- The backend sends this query with the user's own token.
ALLOW STATEMENT search_memories AS $$
  SELECT * FROM app.memories WHERE body @@ question_to_tsquery('english', $1) ORDER BY RANK() DESC LIMIT 20$$;
