# Ordered from the lowest layer to the highest, which scripts/layers.ts enforces.
set(folders dml)
kl_library(txn FOLDERS ${folders} DEPS storage)
