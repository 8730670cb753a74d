package client_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tokenring/tokenring/transport/client"
)

type idleStream struct{ grpc.ServerStream }

func (idleStream) Context() context.Context    { return context.Background() }
func (idleStream) SetHeader(metadata.MD) error { return nil }

func TestStackedInterceptorsBillNoDenial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, saasLimits)
		c := client.NewLocal(port, client.Config{})
		for key, counts := range map[string]func(codes.Code) bool{"all": nil, "ok": func(code codes.Code) bool { return code == codes.OK }} {
			choose := func(_ context.Context, _ string, check *client.Check) bool { check.Key = key; return true }
			outer, inner := client.GRPCConfig{Limit: "monthly", Choose: choose, Counts: counts}, client.GRPCConfig{Limit: "hourly", Choose: choose}
			for range 3 { // the last call of each kind is denied
				_, _ = c.UnaryInterceptor(outer)(t.Context(), nil, &grpc.UnaryServerInfo{}, func(ctx context.Context, _ any) (any, error) {
					return c.UnaryInterceptor(inner)(ctx, nil, &grpc.UnaryServerInfo{}, func(context.Context, any) (any, error) { return nil, nil })
				})
				_ = c.StreamInterceptor(outer)(nil, idleStream{}, &grpc.StreamServerInfo{}, func(_ any, stream grpc.ServerStream) error {
					return c.StreamInterceptor(inner)(nil, stream, &grpc.StreamServerInfo{}, func(any, grpc.ServerStream) error { return nil })
				})
			}
			if a, err := c.Check(t.Context(), client.Check{Limit: "monthly", Key: key, Look: true}); err != nil || a.Used != 4 {
				t.Errorf("counting %s: %d calls are billed, expected the 4 that were served: %v", key, a.Used, err)
			}
		}
	})
}

func TestOnlyADenialThatReachesTheClientIsNotBilled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, saasLimits)
		c := client.NewLocal(port, client.Config{})
		choose := func(_ context.Context, _ string, check *client.Check) bool { check.Key = "batch"; return true }
		outer, inner := client.GRPCConfig{Limit: "monthly", Choose: choose}, client.GRPCConfig{Limit: "hourly", Choose: choose}
		buffered := http.TimeoutHandler(c.Middleware(client.HTTPConfig{Limit: "hourly"})(http.NotFoundHandler()), time.Minute, "")
		for range 5 { // the last inner check is denied
			_, _ = c.UnaryInterceptor(outer)(t.Context(), nil, &grpc.UnaryServerInfo{}, func(ctx context.Context, _ any) (any, error) {
				_, _ = c.UnaryInterceptor(inner)(ctx, nil, &grpc.UnaryServerInfo{}, func(context.Context, any) (any, error) { return nil, nil })
				return "served", nil
			})
			c.Middleware(client.HTTPConfig{Limit: "monthly"})(buffered).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))
		}
		for key, served := range map[string]int64{"batch": 5, "192.0.2.1": 4} {
			if a, err := c.Check(t.Context(), client.Check{Limit: "monthly", Key: key, Look: true}); err != nil || a.Used != served {
				t.Errorf("%s: %d are billed, expected %d: %v", key, a.Used, served, err)
			}
		}
	})
}

func TestInterceptorsRefundOnlyTheirOwnRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, saasLimits)
		c, info := client.NewLocal(port, client.Config{}), &grpc.UnaryServerInfo{FullMethod: "/shop/Export"}
		refuse := func(ctx context.Context, info *grpc.UnaryServerInfo) error {
			tooMuch := func(_ context.Context, _ string, check *client.Check) bool {
				check.Key, check.Cost = "k", 1000
				return true
			}
			_, err := c.UnaryInterceptor(client.GRPCConfig{Limit: "hourly", Choose: tooMuch})(ctx, nil, info, nil)
			return err
		}
		for key, handler := range map[string]func(context.Context) error{
			"denied subcall": func(ctx context.Context) error { return refuse(ctx, &grpc.UnaryServerInfo{FullMethod: "/shop/Mail"}) },
			"own error": func(ctx context.Context) error {
				return status.Error(status.Code(refuse(ctx, info)), "some were sent")
			},
			"own refund": func(ctx context.Context) error {
				_, _ = c.Check(ctx, client.Check{Limit: "monthly", Key: "own refund", Cost: 1})
				_, _ = c.Check(ctx, client.Check{Limit: "monthly", Key: "own refund", Cost: -1})
				return refuse(ctx, info)
			},
		} {
			choose := func(_ context.Context, _ string, check *client.Check) bool { check.Key = key; return true }
			_, err := c.UnaryInterceptor(client.GRPCConfig{Limit: "monthly", Choose: choose})(t.Context(), nil, info,
				func(ctx context.Context, _ any) (any, error) { return nil, handler(ctx) })
			a, _ := c.Check(t.Context(), client.Check{Limit: "monthly", Key: key, Look: true})
			if status.Code(err) != codes.ResourceExhausted || a.Used != 1 {
				t.Errorf("%s: %v, and %d are billed, expected 1", key, err, a.Used)
			}
		}
	})
}

func TestOuterMiddlewareSeesTheRouteBelowAQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, port := nodeWith(t, saasLimits)
		routes, r := http.NewServeMux(), httptest.NewRequest("GET", "/orders/1?page=2", nil)
		routes.HandleFunc("/orders/{id}", func(_ http.ResponseWriter, r *http.Request) { r.FormValue("page") })
		client.NewLocal(port, client.Config{}).Middleware(client.HTTPConfig{Limit: "monthly"})(routes).ServeHTTP(httptest.NewRecorder(), r)
		if r.Pattern != "/orders/{id}" || r.PathValue("id") != "1" || !r.Form.Has("page") {
			t.Errorf("the pattern is %q, the id %q and the form %v", r.Pattern, r.PathValue("id"), r.Form)
		}
	})
}
