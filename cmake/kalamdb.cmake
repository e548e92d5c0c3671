# kl_library(NAME FOLDERS f g DEPS a b LIBS x y): defines the library of one directory of src/, from all *.c files in
# it and its subdirectories. DEPS are other directories of src/ (kl_<name>), and LIBS are third-party libraries.
# Each subdirectory in FOLDERS becomes a separate library, kl_<name>_<folder>, which may use those listed before it.
# The files directly in the directory may use all of them.
function(kl_library name)
    cmake_parse_arguments(ARG "" "" "FOLDERS;DEPS;LIBS" ${ARGN})
    list(TRANSFORM ARG_DEPS PREPEND kl_)
    set(below ${ARG_DEPS} ${ARG_LIBS})
    foreach(folder ${ARG_FOLDERS} "")
        if(folder OR NOT ARG_FOLDERS)
            file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/${folder}/*.c)
        else()
            file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.c)
        endif()
        string(REGEX REPLACE "_$" "" library kl_${name}_${folder})
        if(NOT sources) # the directory has only subdirectories
            add_library(${library} ALIAS ${below})
            break()
        endif()
        add_library(${library} STATIC ${sources})
        target_include_directories(${library} PUBLIC ${CMAKE_SOURCE_DIR}/src ${CMAKE_BINARY_DIR}/generated)
        target_link_libraries(${library} PUBLIC ${below})
        set(below ${library})
    endforeach()
endfunction()

# kl_fuzz_target(NAME SOURCE DEPS ...): with KL_FUZZ, defines the libFuzzer program fuzz_<name>. Otherwise, adds the
# target to the program `replay` as the function kl_fuzz_<name>, and defines a test that replays its corpus.
function(kl_fuzz_target name source)
    cmake_parse_arguments(ARG "" "" "DEPS;LIBS" ${ARGN})
    list(TRANSFORM ARG_DEPS PREPEND kl_)
    set(corpus ${CMAKE_SOURCE_DIR}/tests/fuzz/corpus/${name})
    if(KL_FUZZ)
        add_executable(fuzz_${name} ${source})
        target_link_libraries(fuzz_${name} PRIVATE ${ARG_DEPS} ${ARG_LIBS})
        target_link_options(fuzz_${name} PRIVATE -fsanitize=fuzzer)
    else()
        target_sources(replay PRIVATE ${source})
        set_property(SOURCE ${source} PROPERTY COMPILE_DEFINITIONS LLVMFuzzerTestOneInput=kl_fuzz_${name})
        set_property(TARGET replay APPEND_STRING PROPERTY KL_FUZZ_TARGETS "KL_FUZZ_TARGET(${name})\n")
        target_link_libraries(replay PRIVATE ${ARG_DEPS} ${ARG_LIBS})
        add_test(NAME fuzz/${name} COMMAND replay ${name} ${corpus})
    endif()
endfunction()
