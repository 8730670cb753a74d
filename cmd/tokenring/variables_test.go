package main

// The environment variables by which commands find a node and authenticate.
const (
	httpVariable  = "TOKENRING_HTTP"
	grpcVariable  = "TOKENRING_GRPC"
	adminVariable = "TOKENRING_ADMIN"
	tokenVariable = "TOKENRING_TOKEN"
	caVariable    = "TOKENRING_CA"
)
