# The directories are listed from the lowest layer to the highest. Each may use only those that precede it.
foreach(folder base os crypto websocket http fetch blob types copy text messages store cluster log file catalog auth oidc duck cold sql topic connector
    storage txn modules system query admin replica groups engine
    live pg mcp assets net client server embed cli)
    if(EXISTS ${CMAKE_CURRENT_SOURCE_DIR}/${folder}/CMakeLists.txt)
        add_subdirectory(${folder})
    endif()
endforeach()
