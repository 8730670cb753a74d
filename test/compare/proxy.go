package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/tokenring/tokenring/transport/loadgen"
)

const siteLimits = `limits: [{name: default, rate: 1/m, burst: 30000000, identify: "header:X-Api-Key"}]`

// asProxy is F30: three proxies, beside nginx-site.conf with three nodes. The application's CPU time counts for neither.
func (r *run) asProxy(ctx context.Context) error {
	l := r.lab
	defer func(before string) { l.limits = before }(l.limits)
	l.limits = siteLimits
	appAddr := fmt.Sprint("127.0.0.1:", l.ports(1))
	app, err := l.nginx(ctx, "application", appAddr, "server { listen "+appAddr+"; return 200 hello; }")
	if err != nil {
		return err
	}
	defer app.stop()

	proxies, first := &system{}, l.ports(5*3)
	defer proxies.stop()
	var fronts []string
	for i := range 3 {
		fronts = append(fronts, fmt.Sprint("127.0.0.1:", l.ports(1)))
		if err := l.node(ctx, proxies, "proxy", first, i, "--to", "http://"+appAddr, "--from", fronts[i]); err != nil {
			return err
		}
	}

	behindNginx, err := l.cluster(ctx, "behind-nginx", 3)
	if err != nil {
		return err
	}
	defer behindNginx.stop()
	shipped, err := os.ReadFile("docs/gateways/nginx-site.conf")
	if err != nil {
		return err
	}
	front, nodes := fmt.Sprint("127.0.0.1:", l.ports(1)), behindNginx.http
	gateway, err := l.nginx(ctx, "nginx-site", front, strings.NewReplacer(
		"listen 8000", "listen "+front, "127.0.0.1:3000", appAddr, "127.0.0.1:8080", nodes[0], "127.0.0.1:8090", nodes[1], "127.0.0.1:8100", nodes[2],
		"100ms", "5s", "250ms", "5s", "400ms", "5s",
	).Replace(string(shipped)))
	if err != nil {
		return err
	}
	behindNginx.procs = append(behindNginx.procs, gateway)

	keys := loadgen.KeysOf(users(envoyUsers))
	s, err := r.contest(ctx, contest{name: "a limited site", callers: 64, batch: 1, of: []contestant{
		{"proxy", proxies, openSite(true, fronts...), keys}, {"nginx-site.conf", behindNginx, openSite(true, front), keys},
	}})
	if err != nil {
		return err
	}
	for _, name := range []string{"proxy", "nginx-site.conf"} {
		r.note("F30", name+", 3 nodes: requests per second", s.median(name, rate))
		r.note("F30", "the same: CPU per request, µs", s.median(name, cpu)/1e3)
	}
	r.atMost("F30", "proxy: CPU per request to nginx-site.conf with its nodes", s.ratio("proxy", "nginx-site.conf", cpu), 0.7)
	r.atLeast("F30", "the same: rate", s.ratio("proxy", "nginx-site.conf", rate), 1)
	return nil
}

// nginxMain runs nginx as one process, whose CPU time is all that it uses.
const nginxMain = `daemon off; master_process off; pid %[1]s.pid; error_log stderr; events {}
http {
access_log off; client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
%[2]s
}`

// nginx starts nginx with the contents of an http block that listens at addr.
func (l *lab) nginx(ctx context.Context, name, addr, block string) (*process, error) {
	base := filepath.Join(l.dir, name)
	if err := os.WriteFile(base+".conf", fmt.Appendf(nil, nginxMain, base, block), 0o644); err != nil {
		return nil, err
	}
	p, err := start(l.dir, name, nil, "nginx", "-e", "stderr", "-c", base+".conf")
	if err != nil {
		return nil, err
	}
	if err := await(ctx, p, accepts(addr)); err != nil {
		p.stop()
		return nil, err
	}
	return p, nil
}
