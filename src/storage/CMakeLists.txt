# Ordered from the lowest layer to the highest, which scripts/layers.ts enforces.
set(folders cache shard scan history quota index jobs archive)
kl_library(storage FOLDERS ${folders} DEPS connector topic sql copy cold duck auth catalog file log cluster store types blob crypto os base LIBS xxhash ${CMAKE_DL_LIBS})
