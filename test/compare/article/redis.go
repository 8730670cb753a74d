package article

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"
)

// script reads the hash, refills, takes, writes back and lets the key expire after an hour.
var script = redis.NewScript(`
local key, now = KEYS[1], tonumber(ARGV[3])
local bucket = redis.call('HMGET', key, 'tokens', 'last_refill', 'max_tokens', 'refill_rate')
local max_tokens = tonumber(bucket[3]) or tonumber(ARGV[1])
local refill_rate = tonumber(bucket[4]) or tonumber(ARGV[2])
local tokens = tonumber(bucket[1]) or max_tokens
local last_refill = tonumber(bucket[2]) or now
local per_token = 1000000 / refill_rate
local add = math.floor((now - last_refill) / per_token)
if add > 0 then
  tokens = math.min(tokens + add, max_tokens)
  last_refill = last_refill + add * per_token
end
local allowed = 0
if tokens > 0 then
  tokens = tokens - 1
  allowed = 1
end
redis.call('HSET', key, 'tokens', tokens, 'last_refill', last_refill, 'max_tokens', max_tokens, 'refill_rate', refill_rate)
redis.call('EXPIRE', key, 3600)
return {allowed, tokens, max_tokens}
`)

// Redis keeps the buckets in Redis.
type Redis struct {
	client     *redis.Client
	maxTokens  int
	refillRate int
}

// NewRedis returns a store that gives every client the same limit.
func NewRedis(url string, maxTokens, refillRate int) (*Redis, error) {
	o, err := redis.ParseURL(url)
	if err != nil {
		return nil, fmt.Errorf("parse Redis URL: %w", err)
	}
	return &Redis{client: redis.NewClient(o), maxTokens: maxTokens, refillRate: refillRate}, nil
}

// Allow takes a token of a client.
func (r *Redis) Allow(ctx context.Context, client string) (allowed bool, tokens, maxTokens int, err error) {
	got, err := script.Run(ctx, r.client, []string{"rate_limit:" + client}, r.maxTokens, r.refillRate, time.Now().UnixMicro()).Int64Slice()
	if err != nil {
		return false, 0, 0, fmt.Errorf("run script: %w", err)
	}
	if len(got) != 3 {
		return false, 0, 0, errors.New("run script: want three numbers")
	}
	return got[0] == 1, int(got[1]), int(got[2]), nil
}

// Load gives the script to Redis, and returns the digest by which EVALSHA calls it.
func (r *Redis) Load(ctx context.Context) (string, error) {
	digest, err := script.Load(ctx, r.client).Result()
	if err != nil {
		return "", fmt.Errorf("load script: %w", err)
	}
	return digest, nil
}

// Careless keeps buckets in Redis as well, and reads, checks and writes them in three steps. People write this first.
// Two servers that read at the same moment both take the same token.
type Careless struct{ *Redis }

// Allow takes a token of a client.
func (c Careless) Allow(ctx context.Context, client string) (allowed bool, tokens, maxTokens int, err error) {
	key := "careless:" + client
	tokens, err = c.client.Get(ctx, key).Int()
	if errors.Is(err, redis.Nil) {
		tokens, err = c.maxTokens, nil
	}
	if err != nil {
		return false, 0, 0, fmt.Errorf("read bucket: %w", err)
	}
	if tokens <= 0 {
		return false, 0, c.maxTokens, nil
	}
	if err := c.client.Set(ctx, key, tokens-1, time.Hour).Err(); err != nil {
		return false, 0, 0, fmt.Errorf("write bucket: %w", err)
	}
	return true, tokens - 1, c.maxTokens, nil
}
