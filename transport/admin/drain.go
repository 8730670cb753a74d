package admin

import "net/http"

// Drain makes responses end their connections from now on, so that callers behind a load balancer move to other nodes before Close.
func (s *Server) Drain() { s.draining.Store(true) }

// endingConnections carries out Drain. SetKeepAlivesEnabled would also close idle connections, on which a request may be on its way.
func (s *Server) endingConnections(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.draining.Load() {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}
