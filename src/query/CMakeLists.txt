# Ordered from the lowest layer to the highest, which scripts/layers.ts enforces.
set(folders request ddl)
kl_library(query FOLDERS ${folders} DEPS system)
