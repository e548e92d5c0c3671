# Subdirectories, lowest layer first. Each may use only those before it, and the files of this directory may use
# all of them. scripts/layers.ts enforces this.
set(folders parts core ws pg routes supabase)

# The code that needs no server. Unit tests and fuzz targets link only this library.
file(GLOB parts CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/parts/*.c)
add_library(kl_net_parts STATIC ${parts})
target_include_directories(kl_net_parts PUBLIC ${CMAKE_SOURCE_DIR}/src)
target_link_libraries(kl_net_parts PUBLIC kl_messages kl_auth kl_types kl_base xxhash OpenSSL::Crypto)

file(GLOB sources CONFIGURE_DEPENDS *.c core/*.c ws/*.c pg/*.c supabase/*.c routes/*.c)

# The Admin UI is rebuilt when its sources change. It also depends on build/deps, because it cannot be built until
# scripts/setup.sh has installed its tools there.
file(GLOB_RECURSE ui CONFIGURE_DEPENDS ${CMAKE_SOURCE_DIR}/ui/src/* ${CMAKE_SOURCE_DIR}/sdk/client/src/*.ts)
set(ui_dir ${CMAKE_BINARY_DIR}/ui)
add_custom_command(OUTPUT ${ui_dir}/ui_built.c
    COMMAND ${CMAKE_SOURCE_DIR}/scripts/ui.sh ${ui_dir}
    DEPENDS ${ui} ${CMAKE_SOURCE_DIR}/ui/index.html ${CMAKE_SOURCE_DIR}/ui/build.mjs ${CMAKE_SOURCE_DIR}/ui/vite.config.ts
        ${CMAKE_SOURCE_DIR}/ui/package-lock.json ${CMAKE_SOURCE_DIR}/scripts/ui.sh ${CMAKE_SOURCE_DIR}/build/deps
    COMMENT "Building the Admin UI" VERBATIM)

add_library(kl_net STATIC ${sources} ${ui_dir}/ui_built.c)
set_source_files_properties(core/page.c PROPERTIES COMPILE_DEFINITIONS KL_PAGE_HEAD="${CMAKE_CURRENT_SOURCE_DIR}/core/page.html"
    OBJECT_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/core/page.html)
set_source_files_properties(routes/welcome.c PROPERTIES COMPILE_DEFINITIONS KL_WELCOME_PAGE="${CMAKE_CURRENT_SOURCE_DIR}/routes/welcome.html"
    OBJECT_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/routes/welcome.html)
set_source_files_properties(routes/oauth_consent.c PROPERTIES COMPILE_DEFINITIONS KL_CONSENT_PAGE="${CMAKE_CURRENT_SOURCE_DIR}/routes/consent.html"
    OBJECT_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/routes/consent.html)
set_source_files_properties(supabase/auth_confirm.c PROPERTIES COMPILE_DEFINITIONS KL_CONFIRM_PAGE="${CMAKE_CURRENT_SOURCE_DIR}/supabase/auth_confirm.html"
    OBJECT_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/supabase/auth_confirm.html)
set_source_files_properties(routes/openapi.c PROPERTIES COMPILE_DEFINITIONS KL_OPENAPI="${CMAKE_SOURCE_DIR}/api/openapi.json"
    OBJECT_DEPENDS ${CMAKE_SOURCE_DIR}/api/openapi.json)
target_include_directories(kl_net PUBLIC ${CMAKE_SOURCE_DIR}/src)
target_link_libraries(kl_net PUBLIC kl_net_parts kl_assets_sdk kl_pgwire kl_mcp kl_supabase kl_live kl_engine kl_oidc kl_auth kl_http kl_messages kl_types kl_crypto kl_os kl_base
    PkgConfig::UV ZLIB::ZLIB OpenSSL::SSL)
