// Worker sends prompts to a vendor that limits requests and tokens:
//
//	worker FILE...
//
// Each file gets one worker, which sends its lines in order and prints the responses. Any number of these processes can run at once.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/transport/client"
)

const (
	maxTokens = 100 // of a response
	attempts  = 5   // a 429 can also mean that the account has run out of credit
)

func main() {
	paths := os.Args[1:]
	if len(paths) == 0 {
		log.Fatal("usage: worker FILE...")
	}
	// Real workers list all nodes, so that they keep their limits when one fails.
	limiter, err := client.New(client.Config{Addrs: []string{"127.0.0.1:8081"}})
	if err != nil {
		log.Fatal(err)
	}
	limiter.Start()
	defer limiter.Close(context.Background())

	// The transport waits before each request, and pauses the key after a 429, or a 503 with Retry-After.
	vendor := &http.Client{
		Transport: limiter.RoundTripper(client.RoundTripperConfig{Key: "vendor", Choose: chooseCosts}),
		Timeout:   15 * time.Minute, // includes the wait, which can be max_pause plus max_wait
	}
	var workers sync.WaitGroup
	for _, path := range paths {
		workers.Go(func() {
			if err := work(vendor, path); err != nil {
				log.Fatal(err)
			}
		})
	}
	workers.Wait()
}

func chooseCosts(r *http.Request, check *client.Check) bool {
	tokens := r.ContentLength/4 + maxTokens // must not be below the vendor's count
	check.Limits = []string{"requests", "tokens"}
	check.Costs = []int64{1, tokens}
	return true
}

func work(vendor *http.Client, path string) error {
	prompts, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	isLineEnd := func(r rune) bool { return r == '\r' || r == '\n' }
	for prompt := range strings.FieldsFuncSeq(string(prompts), isLineEnd) {
		text, err := complete(vendor, prompt)
		if err != nil {
			return err
		}
		fmt.Println(text)
	}
	return nil
}

func complete(vendor *http.Client, prompt string) (string, error) {
	for range attempts {
		response, err := vendor.Post(fmt.Sprint("https://vendor.example/complete?max_tokens=", maxTokens), "text/plain", strings.NewReader(prompt))
		if err != nil {
			return "", err
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode == http.StatusOK {
			return string(text), err
		}
		overloaded := response.StatusCode == http.StatusServiceUnavailable && response.Header.Get("Retry-After") != ""
		if response.StatusCode != http.StatusTooManyRequests && !overloaded {
			return "", fmt.Errorf("the vendor responded with %s", response.Status)
		}
	}
	return "", fmt.Errorf("the vendor refused %d attempts", attempts)
}
