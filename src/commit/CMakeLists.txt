kl_library(commit DEPS raft kv types base LIBS xxhash)
