package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/tokenring/tokenring/transport/client"
)

// Workers in any number of processes share a vendor's 50 requests per second. The limit is
// {name: vendor, rate: 50/s, burst: 1, max_wait: 5s}.
func ExampleClient_Wait() {
	c, stop := connect()
	defer stop()

	begin := time.Now()
	var workers sync.WaitGroup
	for range 6 {
		workers.Go(func() {
			if err := c.Wait(context.Background(), "vendor", "our-account"); err != nil {
				log.Fatal(err)
			}
			// Call the vendor here.
		})
	}
	workers.Wait()
	fmt.Println("6 calls took 100 ms or more:", time.Since(begin) >= 100*time.Millisecond)
	// Output:
	// 6 calls took 100 ms or more: true
}

// A call whose token would come after its deadline fails at once, and takes nothing.
func ExampleClient_Wait_deadline() {
	c, stop := connect()
	defer stop()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	for range 2 {
		err := c.Wait(ctx, "tenant", "tenant:7") // one token per hour
		fmt.Println("too long:", errors.Is(err, client.ErrWaitTooLong))
	}
	// Output:
	// too long: false
	// too long: true
}

func ExampleClient_RoundTripper() {
	c, stop := connect()
	defer stop()
	vendor := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer vendor.Close()

	paced := &http.Client{Transport: c.RoundTripper(client.RoundTripperConfig{Limit: "vendor", Key: "our-account"})}
	begin := time.Now()
	for range 3 {
		r, err := paced.Get(vendor.URL)
		if err != nil {
			log.Fatal(err)
		}
		r.Body.Close()
	}
	fmt.Println("3 requests took 40 ms or more:", time.Since(begin) >= 40*time.Millisecond)
	// Output:
	// 3 requests took 40 ms or more: true
}

// A login asks first and counts only failures. The limit is {name: login, window: 3/15m, lockout: 30m}. A dry run
// reserves nothing, so attempts that run at the same time can all pass it.
func ExampleClient_Check_login() {
	c, stop := connect()
	defer stop()
	ctx := context.Background()

	login := func(user, password string) string {
		attempt := client.Check{Limit: "login", Key: user, DryRun: true}
		a, err := c.Check(ctx, attempt)
		if err != nil {
			log.Fatal(err)
		}
		if a.Allowed && password == "secret" {
			return "welcome"
		}
		attempt.DryRun = false // counts the failure; only the denial of a real check begins the lockout
		counted, err := c.Check(ctx, attempt)
		if err != nil {
			log.Fatal(err)
		}
		if !a.Allowed {
			return fmt.Sprintf("locked: %v, for %v", counted.Locked, counted.RetryAfter.Round(time.Minute))
		}
		return "wrong password"
	}
	for _, password := range []string{"a", "secret", "b", "c", "secret"} {
		fmt.Println(login("alice", password))
	}
	// Output:
	// wrong password
	// welcome
	// wrong password
	// wrong password
	// locked: true, for 30m0s
}
