// Replaces node_socket.ts in browser bundles, because browsers have a built-in WebSocket.
export {};
