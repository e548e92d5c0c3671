"""The queries that the backend runs with a user's token. Every user can also run them directly."""

SEARCH_MEMORIES = """
  SELECT * FROM app.memories WHERE body @@ question_to_tsquery('english', $1) ORDER BY RANK() DESC LIMIT 20"""
