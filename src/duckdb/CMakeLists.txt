# DuckDB is loaded with dlopen at first use, so that it costs nothing on an idle server.
kl_library(duckdb DEPS types os base LIBS ${CMAKE_DL_LIBS} m)
target_include_directories(kl_duckdb SYSTEM PRIVATE ${KL_DUCKDB_DIR})
