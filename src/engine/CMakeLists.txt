# Ordered from the lowest layer to the highest. Each directory may use only those listed before it, and the files in this
# directory may use all of them. scripts/layers.ts enforces this.
set(folders cache shard scan history quota index jobs dml topics standing archive txn undo durable agents users encryption files system request ddl backup)
kl_library(engine FOLDERS ${folders} DEPS connector topic sql copy cold duck auth catalog file log cluster store types blob crypto os base LIBS xxhash ${CMAKE_DL_LIBS})
