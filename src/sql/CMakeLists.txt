# Listed from the lowest layer up. A directory may use only those before it, and the files directly in this directory
# may use all of them. scripts/layers.ts checks this.
set(folders settings lex regex expr func plan exec maintain bind accelerate statement depend command)
kl_library(sql FOLDERS ${folders} DEPS file_column text copy duckdb catalog auth kv types os base
    LIBS pg_query OpenSSL::Crypto crypt PkgConfig::PROTOBUFC m)
