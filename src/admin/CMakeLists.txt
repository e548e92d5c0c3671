# Ordered from the lowest layer to the highest, which scripts/layers.ts enforces.
set(folders backup)
kl_library(admin FOLDERS ${folders} DEPS ddl)
