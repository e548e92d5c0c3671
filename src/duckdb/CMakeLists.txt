# DuckDB is loaded with dlopen at first use, so that it costs nothing on an idle server.
kl_library(duckdb DEPS types os base LIBS ${CMAKE_DL_LIBS} m)
target_include_directories(kl_duckdb SYSTEM PRIVATE ${KL_DUCKDB_DIR})
# planning.c replaces operator new and operator delete, which libduckdb.so must find in the program.
foreach(symbol _Znwm _ZnwmRKSt9nothrow_t _ZdlPv _ZdlPvm)
    target_link_options(kl_duckdb INTERFACE "LINKER:--export-dynamic-symbol=${symbol}")
endforeach()
