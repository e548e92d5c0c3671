# The directories are listed from the lowest layer to the highest. Each may use only those that precede it.
foreach(folder base os crypto http object_store types copy text messages duckdb kv raft commit file_column catalog auth
    oidc parquet sql topic_log storage txn modules system request ddl admin cluster engine live pgwire mcp supabase assets net
    client server embed cli)
    add_subdirectory(${folder})
endforeach()
