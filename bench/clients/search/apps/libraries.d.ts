// The type check runs without these packages.
declare module "@langchain/*";
declare module "redis-om";
