add_library(libkalamdb SHARED calls.c database.c libc_variables.c)
target_link_libraries(libkalamdb PRIVATE kl_server kl_client)
# The library is never unloaded, because RocksDB's threads and the destructors of thread-local data outlive a database.
target_link_options(libkalamdb PRIVATE "LINKER:--version-script=${CMAKE_CURRENT_SOURCE_DIR}/exports.map"
    "LINKER:-z,nodelete,-z,relro,-z,now" "LINKER:--wrap=stderr,--wrap=__progname")
set_target_properties(libkalamdb PROPERTIES OUTPUT_NAME kalamdb SOVERSION 0
    LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/lib INSTALL_RPATH "$ORIGIN/kalamdb")

# The build directory has the same layout as an installation, so one pkg-config file serves both.
configure_file(kalamdb.h ${CMAKE_BINARY_DIR}/include/kalamdb.h COPYONLY)
configure_file(kalamdb.pc.in ${CMAKE_BINARY_DIR}/lib/pkgconfig/kalamdb.pc @ONLY)
install(TARGETS libkalamdb LIBRARY DESTINATION lib)
install(FILES kalamdb.h DESTINATION include)
install(FILES ${CMAKE_BINARY_DIR}/lib/pkgconfig/kalamdb.pc DESTINATION lib/pkgconfig)
