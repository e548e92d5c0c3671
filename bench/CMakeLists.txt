# Benchmark programs, which bench/run.sh runs. They are optimized in every build type, because they measure time.
file(GLOB shared CONFIGURE_DEPENDS lib/*.c)
add_library(kl_bench STATIC ${shared})
target_include_directories(kl_bench PUBLIC lib)
target_compile_options(kl_bench PUBLIC -O2)

file(GLOB programs CONFIGURE_DEPENDS clients/*.c baselines/*.c)
foreach(source ${programs})
    get_filename_component(program ${source} NAME_WE)
    add_executable(${program} ${source})
    target_link_libraries(${program} PRIVATE kl_bench)
endforeach()

target_link_libraries(bare_fanout PRIVATE Threads::Threads)
target_link_libraries(kl_chat PRIVATE Threads::Threads m)
target_link_libraries(kl_snapshot PRIVATE ZLIB::ZLIB)

target_link_libraries(bare_vectors PRIVATE kl_types)

# Links the server's usearch loader, which locates the shared library.
target_link_libraries(bare_hnsw PRIVATE kl_storage_index)

# Loads the pinned DuckDB library from the same location as the server.
target_link_libraries(duckdb_group PRIVATE ${CMAKE_DL_LIBS})
target_include_directories(duckdb_group SYSTEM PRIVATE ${KL_DUCKDB_DIR})
target_compile_definitions(duckdb_group PRIVATE KL_DUCKDB_LIBRARY="${KL_DUCKDB_DIR}/libduckdb.so")
target_link_libraries(store_compact PRIVATE rocksdb)
