kl_library(parquet DEPS duckdb catalog kv types crypto os base LIBS xxhash zstd)
