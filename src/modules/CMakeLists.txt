# Ordered from the lowest layer to the highest, which scripts/layers.ts enforces.
set(folders topics standing undo durable agents users encryption files cron)
kl_library(modules FOLDERS ${folders} DEPS txn)
