-- Makes a message cheaper to store. Older pages keep working.

-- Each message rewrites its sender's row of team.sent, so a page removes the numbers up to its user's stored mark.
-- A trigger on team.messages that read team.marks, a USER table, could not run on the writer thread.
CREATE FUNCTION team.trim_sent(room_id BIGINT, seen BIGINT) RETURNS VOID LANGUAGE sql SECURITY DEFINER AS $$
  UPDATE team.sent SET numbers = ARRAY(SELECT n FROM unnest(numbers) n WHERE n > seen ORDER BY n DESC)
    WHERE user_id = CURRENT_USER AND room = room_id AND seen >= ANY (numbers);
$$;
GRANT EXECUTE ON FUNCTION team.trim_sent TO authenticated;
