# Benchmark programs, which bench/run.sh runs. They are optimized in every build type, because they measure time.
add_library(kl_bench STATIC chat.c common.c http.c live.c loop.c options.c pace.c template.c ws.c)
target_include_directories(kl_bench PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_compile_options(kl_bench PUBLIC -O2)

foreach(program kl_load kl_chat kl_live_bench kl_topic_push kl_topic_take kl_fanout kl_idle kl_snapshot kl_subs kl_startup kl_bench_setup redis_live
    bare_fanout bare_sync duckdb_group store_compact)
    add_executable(${program} ${program}.c)
    target_link_libraries(${program} PRIVATE kl_bench)
endforeach()

target_link_libraries(bare_fanout PRIVATE Threads::Threads)
target_link_libraries(kl_chat PRIVATE Threads::Threads m)
target_link_libraries(kl_snapshot PRIVATE ZLIB::ZLIB)

add_executable(bare_vectors bare_vectors.c)
target_link_libraries(bare_vectors PRIVATE kl_bench kl_types)

# Links the server's usearch loader, which locates the shared library.
add_executable(bare_hnsw bare_hnsw.c)
target_link_libraries(bare_hnsw PRIVATE kl_bench kl_storage_index)

# Loads the pinned DuckDB library from the same location as the server.
target_link_libraries(duckdb_group PRIVATE ${CMAKE_DL_LIBS})
target_include_directories(duckdb_group SYSTEM PRIVATE ${KL_DUCKDB_DIR})
target_compile_definitions(duckdb_group PRIVATE KL_DUCKDB_LIBRARY="${KL_DUCKDB_DIR}/libduckdb.so")
target_link_libraries(store_compact PRIVATE rocksdb)
