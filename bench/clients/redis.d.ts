// The type check runs without this package's dependencies: it borrows those of ../bullmq, which lacks node-redis.
declare module "redis";
