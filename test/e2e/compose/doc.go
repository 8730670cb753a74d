// Package compose tests the deployment of docker-compose.yml: three nodes behind HAProxy. If the base images
// cannot be pulled, standins.sh makes images with the same names.
package compose
