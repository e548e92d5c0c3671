# Each directory of src/ is built as a separate library, so that the link graph reflects the architecture.
cmake_minimum_required(VERSION 4.4)
project(kalamdb VERSION 0.3.0 LANGUAGES C CXX)

if(CMAKE_C_COMPILER_ID STREQUAL "GNU" AND CMAKE_C_COMPILER_VERSION VERSION_LESS 16)
    message(FATAL_ERROR "GCC 16 is required, but this build uses ${CMAKE_C_COMPILER_VERSION}: run `make clean setup`")
endif()

set(CMAKE_C_STANDARD 23)
set(CMAKE_C_STANDARD_REQUIRED ON)
set(CMAKE_C_EXTENSIONS ON)
set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
# The C++ files use the flags of the C files, and the C compiler still links the programs.
set(CMAKE_CXX_FLAGS_DEBUG ${CMAKE_C_FLAGS_DEBUG})
set(CMAKE_CXX_FLAGS_RELWITHDEBINFO ${CMAKE_C_FLAGS_RELWITHDEBINFO})
set(CMAKE_CXX_LINKER_PREFERENCE_PROPAGATES OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)

option(KL_FUZZ "Build the libFuzzer targets (requires clang)" OFF)
set(KL_SANITIZE "" CACHE STRING "Value of -fsanitize, e.g. address,undefined or thread")

add_compile_options(-Wall -Wextra -Wshadow "$<$<COMPILE_LANGUAGE:C>:-Wmissing-prototypes>" -Wvla -Wno-unused-parameter
    -Werror=return-type -Werror=unused-result -fno-strict-aliasing -fno-omit-frame-pointer)
# The programs and libkalamdb.so share their objects. For a program, the linker removes the cost of -fPIC.
add_compile_options(-fPIC -fno-semantic-interposition)
# Every processor must compute and store the same values as x86-64, where char is signed, and where the compiler does
# not fuse a multiplication and an addition into one instruction that rounds only once.
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL "x86_64")
    add_compile_options(-fsigned-char -ffp-contract=off)
endif()
# Keep the build machine's paths out of the released binaries.
add_compile_options(-fmacro-prefix-map=${CMAKE_SOURCE_DIR}/=)
add_compile_definitions(_GNU_SOURCE KL_VERSION="${PROJECT_VERSION}")
if(KL_SANITIZE)
    add_compile_options(-fsanitize=${KL_SANITIZE} -fno-sanitize-recover=all)
    if(CMAKE_C_COMPILER_ID STREQUAL "Clang")
        add_compile_options(-fno-sanitize=pointer-overflow) # it reports NULL + 0, which is the end of an empty slice
        # These checks need UBSan's C++ runtime, which the C driver does not link.
        add_compile_options("$<$<COMPILE_LANGUAGE:CXX>:-fno-sanitize=vptr;-fno-sanitize=function>")
    endif()
    # A sanitizer's dlopen() interceptor searches the program's RPATH, but not its RUNPATH.
    add_link_options(-Wl,--disable-new-dtags)
    add_link_options(-fsanitize=${KL_SANITIZE})
endif()

include(cmake/kalamdb.cmake)
include(cmake/profile.cmake)
find_package(PkgConfig REQUIRED)
pkg_check_modules(UV REQUIRED IMPORTED_TARGET libuv)
pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
pkg_check_modules(CURL REQUIRED libcurl)
pkg_check_modules(EDIT REQUIRED IMPORTED_TARGET libedit)
pkg_check_modules(PROTOBUFC REQUIRED IMPORTED_TARGET libprotobuf-c)
find_package(OpenSSL 3 REQUIRED)
find_package(ZLIB REQUIRED)
find_package(Threads REQUIRED)

# The pinned DuckDB header and library. scripts/setup.sh installs these and the next four dependencies.
set(KL_DUCKDB_DIR "${CMAKE_SOURCE_DIR}/build/deps/duckdb" CACHE PATH "Directory that contains duckdb.h and libduckdb.so")
# The vector index library, which the server loads on first use.
set(KL_USEARCH_DIR "${CMAKE_SOURCE_DIR}/build/deps/usearch" CACHE PATH "Directory that contains libusearch.so")
# The Raft state machine, which is linked into every program that uses src/raft/.
set(KL_RAFT_DIR "${CMAKE_SOURCE_DIR}/build/deps/raft" CACHE PATH "Directory that contains raft.h and libraft.a")
# The parser of HTTP requests.
set(KL_LLHTTP_DIR "${CMAKE_SOURCE_DIR}/build/deps/llhttp" CACHE PATH "Directory that contains llhttp.h and libllhttp.a")
# The stop words of text search.
set(KL_STOP_WORDS_DIR "${CMAKE_SOURCE_DIR}/build/deps/stop_words" CACHE PATH "Directory that contains stop_words.def")
# The case mappings and character classes of Unicode.
set(KL_LETTERS_DIR "${CMAKE_SOURCE_DIR}/build/deps/letters" CACHE PATH "Directory that contains letters.def")
# Programs in the build directory load DuckDB and usearch from here. Installed programs have their own directory.
set(CMAKE_BUILD_RPATH "${KL_DUCKDB_DIR};${KL_USEARCH_DIR}")

install(FILES LICENSE DESTINATION share/doc/kalamdb RENAME copyright)
install(DIRECTORY docs/concepts docs/guides docs/operating docs/reference docs/start
    DESTINATION share/doc/kalamdb/manual FILES_MATCHING PATTERN "*.md")

add_subdirectory(src)
enable_testing()
add_subdirectory(tests)
kl_finish_optimized_build()
if(EXISTS ${CMAKE_SOURCE_DIR}/bench/clients/kl_live_bench.c AND EXISTS ${CMAKE_SOURCE_DIR}/bench/clients/kl_startup.c AND EXISTS ${CMAKE_SOURCE_DIR}/bench/clients/kl_bench_setup.c)
    add_subdirectory(bench)
endif()
