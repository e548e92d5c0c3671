# Profile-guided and link-time optimization of the server. scripts/optimize.sh uses three presets, in this order:
#
#   instrumented   builds a server that counts its branches and calls
#   profiled       compiles the server's libraries with those counts, and combines them into one object, server.o
#   optimized      is a release build whose server, test server and libkalamdb.so link that object
#
# The slow link therefore runs once, and the tests run the same machine code as a release.
set(KL_PROFILE "" CACHE STRING "generate for an instrumented server, or use to build server.o from its profile")
set(KL_SERVER_OBJECT "" CACHE FILEPATH "A server.o that replaces the server's libraries")

# Code that the training has not run is optimized as usual, instead of for size. The counters are not atomic, so they
# need correction. The code that accounts for 99.9% of the counts is hot, because a short training underrates features.
set(kl_profile_use_options -fprofile-use -fprofile-partial-training -fprofile-correction -Wno-missing-profile
    --param=hot-bb-count-ws-permille=999 -flto=auto -g1)

if(KL_PROFILE AND NOT CMAKE_C_COMPILER_ID STREQUAL "GNU")
    message(FATAL_ERROR "an optimized build needs GCC, but the compiler is ${CMAKE_C_COMPILER_ID}")
endif()
if(KL_PROFILE STREQUAL "generate")
    add_compile_options(-fprofile-generate -g0)
    add_link_options(-fprofile-generate)
elseif(KL_PROFILE STREQUAL "use")
    add_compile_options(${kl_profile_use_options})
endif()

# kl_libraries_of(TARGET RESULT): sets RESULT to TARGET and all libraries of src/ that it links, directly or not.
function(kl_libraries_of target result)
    set(found "")
    set(pending ${target})
    while(pending)
        list(POP_FRONT pending library)
        get_target_property(library ${library} NAME) # resolves an alias
        if(NOT library IN_LIST found)
            list(APPEND found ${library})
            get_target_property(links ${library} LINK_LIBRARIES)
            list(FILTER links INCLUDE REGEX "^kl_")
            list(APPEND pending ${links})
        endif()
    endwhile()
    set(${result} ${found} PARENT_SCOPE)
endfunction()

# kl_optimized_objects(LIBRARY RESULT): sets RESULT to a generator expression for the library's part of server.o.
# The programs take the other files from the ordinary libraries:
#
#   - Files that embed assets, including all generated ones. The optimizer would separate their assembly from its users.
#   - cpu_count.c, which the test server replaces.
#   - The C++ files, which only wrap other libraries.
function(kl_optimized_objects library result)
    get_target_property(sources ${library} SOURCES)
    list(FILTER sources INCLUDE REGEX "\\.c$")
    set(excluded "\\.cc" "/cpu_count\\.c")
    foreach(source ${sources})
        cmake_path(IS_PREFIX CMAKE_BINARY_DIR ${source} is_generated)
        set(assets "")
        if(NOT is_generated)
            file(STRINGS ${source} assets REGEX "\\.incbin|KL_NET__BUILT_IN")
        endif()
        if(is_generated OR assets)
            cmake_path(GET source STEM stem)
            list(APPEND excluded "/${stem}\\.c")
        endif()
    endforeach()
    list(JOIN excluded "|" excluded)
    set(${result} "$<FILTER:$<TARGET_OBJECTS:${library}>,EXCLUDE,(${excluded})\\.o$>" PARENT_SCOPE)
endfunction()

# kl_add_server_object(): defines the target server-object, which builds server.o.
function(kl_add_server_object)
    kl_libraries_of(kl_server libraries)
    set(objects "")
    foreach(library ${libraries})
        kl_optimized_objects(${library} part)
        list(APPEND objects ${part})
    endforeach()
    file(GENERATE OUTPUT server.objects CONTENT "\"$<JOIN:${objects},\"\n\">\"\n") # too long for a command line
    add_custom_command(OUTPUT server.o
        COMMAND ${CMAKE_C_COMPILER} -O2 -fPIC -fno-semantic-interposition ${kl_profile_use_options}
            -r -flinker-output=nolto-rel -o server.o @server.objects
        DEPENDS ${objects} ${CMAKE_BINARY_DIR}/server.objects
        COMMENT "Optimizing the whole server, which takes a few minutes" USES_TERMINAL VERBATIM)
    add_custom_target(server-object DEPENDS server.o)
endfunction()

# kl_finish_optimized_build(): applies the two options. Call it after the programs have been defined.
function(kl_finish_optimized_build)
    if(KL_PROFILE STREQUAL "use")
        kl_add_server_object()
    endif()
    if(KL_SERVER_OBJECT)
        # The object precedes the libraries, so the linker takes from them only the symbols that it lacks.
        foreach(program kalamdb-server test-server libkalamdb)
            target_sources(${program} PRIVATE ${KL_SERVER_OBJECT})
        endforeach()
    endif()
endfunction()
