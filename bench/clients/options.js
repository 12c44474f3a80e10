// The options of the Node.js clients, as docs/clients.md gives them.

import { nodes, password } from "./load.js";

export const ioredisSentinel = { sentinels: nodes, name: "sihai", password, sentinelPassword: password };

export const ioredisCluster = { redisOptions: { password } };

export const nodeRedisSentinel = {
  name: "sihai",
  sentinelRootNodes: nodes,
  nodeClientOptions: { password },
  sentinelClientOptions: { password },
};

export const nodeRedisCluster = {
  rootNodes: nodes.map((socket) => ({ socket })),
  defaults: { password },
  // By default, the map is reloaded only after 5 s of failed reconnects.
  topologyRefreshOnReconnectionAttemptStrategy: 100,
};
