// Replaces node_ws.ts in browser bundles, because browsers have a built-in WebSocket.
export {};
