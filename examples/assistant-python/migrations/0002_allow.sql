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

-- The SQL that the SDK generates for calls and writes.
ALLOW STATEMENT send AS $$INSERT INTO "app"."prompts" ("conversation", "id", "parts") VALUES ($1, $2, $3) RETURNING *$$;
ALLOW STATEMENT send_image AS $$INSERT INTO "app"."prompts" ("conversation", "id", "image", "parts")
  VALUES ($1, $2, FILE('file3'), $3) RETURNING *$$;
ALLOW STATEMENT image_type AS $$SELECT "image" FROM "app"."prompts" LIMIT 0$$;
ALLOW STATEMENT stop AS $$SELECT "app"."stop"("prompt_id" => $1) r$$;
ALLOW STATEMENT decide AS $$SELECT "app"."decide"("allow" => $1, "at_step" => $2, "reply_id" => $3) r$$;
ALLOW STATEMENT regenerate AS $$SELECT "app"."regenerate"("new_id" => $1, "prompt_id" => $2) r$$;
ALLOW STATEMENT delete_conversation AS $$DELETE FROM "app"."conversations" WHERE "id" = $1 RETURNING *$$;
ALLOW STATEMENT add_memory AS $$INSERT INTO "app"."memories" ("body") VALUES ($1) RETURNING *$$;
ALLOW STATEMENT delete_memory AS $$DELETE FROM "app"."memories" WHERE "id" = $1 RETURNING *$$;
ALLOW STATEMENT add_note AS $$INSERT INTO "app"."notes" ("body", "name") VALUES ($1, $2)$$;
ALLOW STATEMENT delete_note AS $$DELETE FROM "app"."notes" WHERE "id" = $1$$;

-- The backend sends this query with the user's own token.
ALLOW STATEMENT search_memories AS $$
  SELECT * FROM app.memories WHERE body @@ question_to_tsquery('english', $1) ORDER BY RANK() DESC LIMIT 20$$;
