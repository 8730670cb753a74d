// Worker sends prompts to a vendor that limits requests and tokens:
//
//	worker FILE...
//
// Each file gets one worker, which sends its lines in order and prints the responses. Any number of these processes can run at once.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tokenring/tokenring/transport/client"
)

const maxTokens = 1000 // of a response

// backoff has the seconds after each refusal. It ends, since a 429 can also mean that the credit has run out.
var backoff = []int{1, 2, 4, 8, 16, 32, 60, 0}

var vendor = &http.Client{Timeout: time.Minute}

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

	ctx := context.Background()
	var workers sync.WaitGroup
	var status atomic.Int32
	for _, path := range paths {
		workers.Go(func() {
			if err := work(ctx, limiter, path); err != nil {
				log.Print(err)
				status.Store(1)
			}
		})
	}
	workers.Wait()
	limiter.Close(ctx)
	os.Exit(int(status.Load()))
}

func work(ctx context.Context, limiter *client.Client, path string) error {
	prompts, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for i, line := range strings.Split(string(prompts), "\n") {
		if prompt := strings.TrimSuffix(line, "\r"); prompt != "" {
			text, err := complete(ctx, limiter, prompt)
			if err != nil {
				return fmt.Errorf("%s:%d: stopped at this prompt: %w", path, i+1, err)
			}
			fmt.Printf("%s\n", text)
		}
	}
	return nil
}

func complete(ctx context.Context, limiter *client.Client, prompt string) ([]byte, error) {
	estimate := int64(len(prompt)/4 + maxTokens)
	daily := client.Check{Limit: "daily", Key: "vendor", Cost: estimate}
	rates := client.Check{Limits: []string{"requests", "tokens"}, Key: "vendor", Costs: []int64{1, estimate}}
	var used int64
	settle := func(check client.Check, taken client.Answer, limit string) {
		if _, err := limiter.Settle(ctx, check, &taken, limit, used); err != nil {
			log.Print(err)
		}
	}
	day, err := takeDaily(ctx, limiter, daily) // before the rates, or all workers would start at midnight together
	if err == nil {
		defer settle(daily, day, "daily")
	} else if refusal, ok := errors.AsType[*client.Error](err); !ok || refusal.Code != "unknown_limit" { // the limit is optional
		return nil, err
	}
	for _, seconds := range backoff {
		turn, err := limiter.WaitCheck(ctx, rates)
		if err != nil {
			return nil, err
		}
		used = estimate // a call whose response is lost may have used it all
		response, err := vendor.Post(fmt.Sprint("https://vendor.example/complete?max_tokens=", maxTokens), "text/plain", strings.NewReader(prompt))
		if err != nil {
			return nil, err
		}
		text, err := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode/100 == 2 {
			used = usage(text, estimate)
			settle(rates, turn, "tokens")
			return text, err
		}
		used = 0
		namesTime := response.Header.Get("Retry-After") != "" || response.Header.Get("Retry-After-Ms") != ""
		overloaded := response.StatusCode >= 500 && namesTime
		if response.StatusCode != http.StatusTooManyRequests && !overloaded {
			return nil, fmt.Errorf("the vendor responded with %s", response.Status)
		}
		pause := max(retryAfter(response.Header), time.Duration(seconds)*time.Second)
		if _, err := limiter.Pause(ctx, "tokens", "vendor", pause); err != nil {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the vendor refused %d attempts", len(backoff))
}

// takeDaily polls, since other workers may return a part of their estimates before the day ends.
func takeDaily(ctx context.Context, limiter *client.Client, daily client.Check) (client.Answer, error) {
	for delay := time.Second; ; delay = min(2*delay, 10*time.Minute) {
		day, err := limiter.Check(ctx, daily)
		if err != nil || day.Allowed {
			return day, err
		}
		if day.RetryAfter == client.Never {
			return day, fmt.Errorf("the daily limit will never allow %d tokens", daily.Cost)
		}
		log.Printf("waiting for the daily limit, at most %.0f s", day.RetryAfter.Seconds())
		time.Sleep(min(delay, day.RetryAfter))
	}
}

// usage returns the tokens that a response reports, or else the estimate.
func usage(text []byte, estimate int64) int64 {
	var response struct {
		Usage struct {
			Total      uint32 `json:"total_tokens"`
			Prompt     uint32 `json:"prompt_tokens"`
			Completion uint32 `json:"completion_tokens"`
			Input      uint32 `json:"input_tokens"`
			Output     uint32 `json:"output_tokens"`
			CacheWrite uint32 `json:"cache_creation_input_tokens"`
		}
	}
	if json.Unmarshal(text, &response) != nil {
		return estimate
	}
	counts := response.Usage
	parts := counts.Prompt + counts.Completion + counts.Input + counts.Output + counts.CacheWrite
	return cmp.Or(int64(counts.Total), int64(parts), estimate)
}

// retryAfter returns how long the vendor asks to wait, or 0.
func retryAfter(h http.Header) time.Duration {
	delay, err := time.ParseDuration(h.Get("Retry-After-Ms") + "ms")
	if err != nil {
		delay, _ = time.ParseDuration(h.Get("Retry-After") + "s")
	}
	if date, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		now, _ := http.ParseTime(h.Get("Date")) // the vendor's clock may differ from ours
		delay = cmp.Or(delay, date.Sub(cmp.Or(now, time.Now())))
	}
	if delay >= 366*24*time.Hour { // a mistake, such as a Unix time in place of seconds
		return 0
	}
	return min(delay, 24*time.Hour) // nodes refuse a longer pause
}
