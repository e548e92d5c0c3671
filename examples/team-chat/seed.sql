-- `kalam dev` runs this file once for each new development database. It never runs in production.
CREATE USER 'alice' PASSWORD 'alice-in-development' EMAIL 'alice@example.org';
CREATE USER 'bob' PASSWORD 'bob-in-development' EMAIL 'bob@example.org';
INSERT INTO team.people (id, name) VALUES ('alice', 'Alice'), ('bob', 'Bob');

-- A room, and a direct conversation.
INSERT INTO team.rooms (id, name) VALUES (1, 'General');
INSERT INTO team.rooms (id, invitation) VALUES (2, NULL);
INSERT INTO team.members (room, user_id, peer)
  VALUES (1, 'alice', NULL), (1, 'bob', NULL), (2, 'alice', 'bob'), (2, 'bob', 'alice');

INSERT INTO team.messages (room, sender, body) VALUES
  (2, 'alice', 'Lunch at noon?'),
  (1, 'alice', 'Welcome! Log in as Bob in a **private window** to see messages arrive.'),
  (1, 'bob', 'Thanks, @Alice. These messages come from `seed.sql`.');
INSERT INTO team.reactions (room, message, emoji, sender)
  SELECT 1, min(id), '🎉', 'bob' FROM team.messages WHERE room = 1;
