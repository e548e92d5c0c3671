kl_library(cold DEPS duck catalog store types crypto os base LIBS xxhash zstd)
