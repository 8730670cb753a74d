// Orders fetches five orders from a vendor, at the rate of the limit vendor.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/tokenring/tokenring/transport/client"
)

func main() {
	limiter, err := client.New(client.Config{Addrs: []string{"127.0.0.1:8081"}})
	if err != nil {
		log.Fatal(err)
	}
	limiter.Start()
	defer limiter.Close(context.Background())

	vendor := &http.Client{
		Transport: limiter.RoundTripper(client.RoundTripperConfig{Limit: "vendor", Key: "acme"}),
		Timeout:   30 * time.Second, // includes the wait
	}
	for order := 1; order <= 5; order++ {
		response, err := vendor.Get(fmt.Sprint("https://vendor.example/orders/", order))
		if err != nil {
			log.Fatal(err)
		}
		response.Body.Close()
		fmt.Println(response.StatusCode)
	}
}
