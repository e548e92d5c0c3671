# From the ground up: a folder may use only those above its line, and the files of this folder use them all. scripts/layers.ts checks it.
set(folders settings lex regex expr func plan exec bind duckdb statement command)
kl_library(sql FOLDERS ${folders} DEPS file text copy duck catalog auth store types os base
    LIBS pg_query OpenSSL::Crypto PkgConfig::PROTOBUFC m)
