-- After editing this file, run `kalam dev --reset`. Once it is deployed, use `kalam migrate new NAME` instead.
CREATE NAMESPACE app;
