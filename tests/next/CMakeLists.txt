# kalamdb-server-next: the server's own libraries, linked once more with next_format.c in front of some functions.
add_executable(kalamdb-server-next next_format.c ${CMAKE_SOURCE_DIR}/src/server/main.c)
if(KL_SANITIZE STREQUAL "thread")
    target_sources(kalamdb-server-next PRIVATE ${CMAKE_SOURCE_DIR}/src/server/tsan.c)
endif()
target_include_directories(kalamdb-server-next SYSTEM PRIVATE ${KL_RAFT_DIR})
target_link_libraries(kalamdb-server-next PRIVATE kl_server)
foreach(function kl_format_newest kl_commit_log_entry kl_entry_open kl__frame_head kl__frame_next kl__job_encode
        kl__job_decode)
    target_link_options(kalamdb-server-next PRIVATE LINKER:--wrap=${function})
endforeach()
set_target_properties(kalamdb-server-next PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR})
