# Ordered from the lowest layer to the highest, which scripts/layers.ts enforces.
set(folders replica sharding)
kl_library(cluster FOLDERS ${folders} DEPS admin LIBS xxhash)
