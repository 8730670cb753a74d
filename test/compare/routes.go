package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/loadgen"
)

// A framework runs the programs of the directory routes in one process.
type framework struct {
	name    string
	command string   // with a verb for the port
	peers   []string // the limiters on Redis that its users would pick
	goal    float64  // of our rate, to that of the fastest peer
}

var frameworks = []framework{
	{"Express", "node test/compare/routes/app.cjs %d", []string{"express-rate-limit", "rate-limiter-flexible"}, 1.1},
	{"Flask", "gunicorn --threads 4 --graceful-timeout 1 --bind 127.0.0.1:%d apps:with_flask()", []string{"Flask-Limiter"}, 1.3},
	{"FastAPI", "uvicorn --no-access-log --port %d --factory apps:with_fastapi", []string{"slowapi"}, 1.5},
}

const (
	noLimit        = "no limit"
	withOneNode    = "Tokenring, 1 node"
	withThreeNodes = "Tokenring, 3 nodes"
	releasedClient = "the last release's client"
)

// A route is one process of a framework.
type route struct {
	name, limiter string
	nodes         *system
	source        string // the tree that has the clients
}

// limitedRoutes is F31: what a limit costs an application.
func (r *run) limitedRoutes(ctx context.Context) error {
	l := r.lab
	defer func(before string) { l.limits = before }(l.limits)
	l.limits = "limits: [{name: default, rate: 1/m, burst: 30000000}]"
	store, err := l.redis(ctx)
	if err != nil {
		return err
	}
	defer store.stop()
	one, err := l.cluster(ctx, "routes-one", 1)
	if err != nil {
		return err
	}
	defer one.stop()
	three, err := l.cluster(ctx, "routes-three", 3)
	if err != nil {
		return err
	}
	defer three.stop()
	for _, f := range frameworks {
		routes := []route{
			{noLimit, "none", one, "."}, {withOneNode, "tokenring", one, "."}, {withThreeNodes, "tokenring", three, "."},
			{releasedClient, "tokenring", one, filepath.Join(l.dir, "released")},
		}
		for _, peer := range f.peers {
			routes = append(routes, route{peer, peer, one, "."})
		}
		if err := r.compareRoutes(ctx, f, routes); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) compareRoutes(ctx context.Context, f framework, routes []route) error {
	apps := &system{}
	defer apps.stop()
	var all []contestant
	for _, route := range routes {
		addr, err := r.lab.application(ctx, apps, f, route)
		if err != nil {
			return err
		}
		all = append(all, contestant{route.name, nil, openSite(route.name != noLimit, addr), loadgen.KeysOf(users(1000))})
	}
	busy, err := r.contest(ctx, contest{name: f.name + ", 32 connections", callers: 32, batch: 1, of: all})
	if err != nil {
		return err
	}
	lone, err := r.contest(ctx, contest{name: f.name + ", 1 connection", callers: 1, batch: 1, of: all})
	if err != nil {
		return err
	}
	added := func(name string) float64 { return (lone.median(name, p50) - lone.median(noLimit, p50)) / 1e3 }
	for _, route := range routes {
		r.note("F31", f.name+", "+route.name+": requests per second", busy.median(route.name, rate))
		r.note("F31", "the same: added p50 of a lone request, µs", added(route.name))
	}
	var ratios []float64
	for _, peer := range f.peers {
		ratios = append(ratios, busy.ratio(withOneNode, peer, rate))
	}
	r.atLeast("F31", f.name+", 1 node: rate to the fastest peer", slices.Min(ratios), f.goal)
	r.atMost("F31", "the same: added p50 to "+releasedClient, added(withOneNode)/added(releasedClient), 1)
	return nil
}

// application adds a process to apps, and returns its address.
func (l *lab) application(ctx context.Context, apps *system, f framework, r route) (string, error) {
	clients, err := filepath.Abs(filepath.Join(r.source, "transport/client"))
	if err != nil {
		return "", err
	}
	env := []string{
		"LIMITER=" + r.limiter, "NODES=http://" + strings.Join(r.nodes.http, ",http://"), "REDIS=" + l.redisURL, "CLIENTS=" + clients,
		"PYTHONPATH=test/compare/routes:" + clients + "/python", "PYTHONDONTWRITEBYTECODE=1", "NODE_ENV=production",
	}
	port := l.ports(1)
	command := strings.Fields(fmt.Sprintf(f.command, port))
	p, err := start(l.dir, fmt.Sprint(f.name, "-", port), env, command[0], command[1:]...)
	if err != nil {
		return "", err
	}
	apps.procs = append(apps.procs, p)
	addr := fmt.Sprint("127.0.0.1:", port)
	return addr, await(ctx, p, func(ctx context.Context) error {
		_, err := get(ctx, "http://"+addr+"/missing")
		return err
	})
}
