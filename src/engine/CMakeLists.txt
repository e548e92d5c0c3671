# From the ground up: a folder may use only those above its line, and the files of this folder use them all. scripts/layers.ts checks it.
set(folders cache shard scan history quota index jobs dml topics standing archive txn undo durable agents users files system request ddl backup)
kl_library(engine FOLDERS ${folders} DEPS topic sql copy cold duck auth catalog file log cluster store types blob os base LIBS xxhash ${CMAKE_DL_LIBS})
