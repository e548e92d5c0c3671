file(MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/tmp)
get_filename_component(test_tmp ${CMAKE_BINARY_DIR}/tmp REALPATH) # the path of a backup cannot have a symbolic link
add_compile_definitions(KL_SOURCE_DIR="${CMAKE_SOURCE_DIR}" KL_TEST_TMP="${test_tmp}")

# kl_unit_program(NAME DIRECTORY...): links every DIRECTORY/test_*.c into one program; main.c selects a file to run.
function(kl_unit_program program)
    add_executable(${program} main.c)
    set(entries "")
    foreach(directory ${ARGN})
        file(GLOB sources CONFIGURE_DEPENDS ${directory}/test_*.c)
        foreach(source ${sources})
            string(REGEX REPLACE ".*/test_(.*)\\.c$" "\\1" stem ${source})
            set(function main_${directory}_${stem})
            # Every file gets the same signature, whether it declares main(void) or main(argc, argv).
            set_source_files_properties(${source} PROPERTIES COMPILE_OPTIONS
                "-Dmain(...)=${function}(int argc, char **argv);-Wno-missing-prototypes")
            string(APPEND entries "UNIT_FILE(\"${directory}/${stem}\", ${function})\n")
            add_test(NAME unit/${directory}/${stem} COMMAND ${program} ${directory}/${stem})
        endforeach()
        target_sources(${program} PRIVATE ${sources})
        target_link_libraries(${program} PRIVATE kl_${directory})
    endforeach()
    file(GENERATE OUTPUT ${program}.def CONTENT "${entries}")
    set_source_files_properties(main.c PROPERTIES INCLUDE_DIRECTORIES ${CMAKE_CURRENT_BINARY_DIR})
    target_compile_definitions(${program} PRIVATE FILES_DEF="${program}.def")
    target_link_libraries(${program} PRIVATE kl_os cmocka)
endfunction()

kl_unit_program(unit base crypto http object_store types copy text messages kv raft commit file_column catalog auth
    duckdb parquet sql topic_log engine live pgwire net server)
# These tests replace functions of the C library, which must not affect the other tests.
kl_unit_program(unit-os os)
kl_unit_program(unit-client client cli)

# Calls of these functions go to __wrap_NAME in the tests, which calls the original unless a test has asked otherwise.
target_sources(unit PRIVATE sleep_hook.c)
target_link_options(unit PRIVATE LINKER:--wrap=crypt_r,--wrap=gettimeofday,--wrap=nanosleep)
target_sources(unit-os PRIVATE os/virtual_time.c)
target_link_options(unit-os PRIVATE
    LINKER:--wrap=clock_gettime,--wrap=pthread_cond_clockwait,--wrap=pthread_cond_timedwait
    LINKER:--wrap=pthread_cond_wait,--wrap=sched_yield,--wrap=setpriority)
