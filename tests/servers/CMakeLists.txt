# The servers that the tests run, in BUILD/tests. They link the same libraries as the released server.
function(kl_test_server target name)
    add_executable(${target} arm_faults.c cpu_count.c settle.c skip_time.c sparse_files.c work.c ${ARGN}
        ${CMAKE_SOURCE_DIR}/src/server/main.c)
    target_link_options(${target} PRIVATE LINKER:--wrap=kl_cpu_count,--wrap=kl_server_run,--wrap=kl_server_stop
        LINKER:--wrap=pthread_setname_np)
    if(KL_SANITIZE STREQUAL "thread")
        target_sources(${target} PRIVATE ${CMAKE_SOURCE_DIR}/src/server/tsan.c)
    endif()
    target_include_directories(${target} SYSTEM PRIVATE ${KL_RAFT_DIR})
    target_link_libraries(${target} PRIVATE kl_server)
    set_target_properties(${target} PROPERTIES OUTPUT_NAME ${name} RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
endfunction()

kl_test_server(test-server kalamdb-server)

# A simulated next version, for the upgrade tests: next_format.c wraps the functions that encode and decode formats.
kl_test_server(test-server-next kalamdb-server-next next_format.c)
foreach(function kl_format_newest kl_commit_log_entry kl_entry_open kl__frame_head kl__frame_next kl__job_encode
        kl__job_decode kl__change_record_put kl__user_path_put kl__template_expand)
    target_link_options(test-server-next PRIVATE LINKER:--wrap=${function})
endforeach()

# An application that embeds the server.
add_executable(embedding-host embedding_host.c)
target_include_directories(embedding-host PRIVATE ${CMAKE_BINARY_DIR}/include)
target_link_libraries(embedding-host PRIVATE libkalamdb)
set_target_properties(embedding-host PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)

# Lets tests/clients/tink.test.ts call the encryption code.
add_executable(cipher-filter cipher_filter.c)
target_link_libraries(cipher-filter PRIVATE kl_crypto)
set_target_properties(cipher-filter PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)

# Lets tests/it/lib/expiry_model.ts search encrypted files.
add_executable(decrypt-files decrypt_files.c)
target_link_libraries(decrypt-files PRIVATE kl_auth kl_raft)
set_target_properties(decrypt-files PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)

# Lets tests/fixtures/generate.ts list the kinds of records in a store.
add_executable(record-kinds record_kinds.c)
target_link_libraries(record-kinds PRIVATE kl_kv)
set_target_properties(record-kinds PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
