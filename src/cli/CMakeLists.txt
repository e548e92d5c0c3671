file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.c)
if(sources)
    list(FILTER sources EXCLUDE REGEX "main\\.c$")
    add_library(kl_cli STATIC ${sources})
    target_link_libraries(kl_cli PUBLIC kl_assets_sdk kl_assets_templates kl_assets_statements kl_config kl_client
        kl_sql kl_duckdb kl_copy kl_types kl_os kl_base OpenSSL::Crypto PkgConfig::EDIT PkgConfig::JANSSON ZLIB::ZLIB)
    add_executable(kalam main.c)
    target_link_libraries(kalam PRIVATE kl_cli)
    # DuckDB is loaded on first use, for Parquet files, from the same directory that the server loads it from.
    set_target_properties(kalam PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR} INSTALL_RPATH "$ORIGIN/../lib/kalamdb")
    install(TARGETS kalam RUNTIME DESTINATION bin)
    # kalamdb is an alias for kalam.
    add_custom_command(TARGET kalam POST_BUILD
        COMMAND ${CMAKE_COMMAND} -E create_symlink kalam ${CMAKE_BINARY_DIR}/kalamdb)
    install(FILES ${CMAKE_BINARY_DIR}/kalamdb DESTINATION bin)
endif()
