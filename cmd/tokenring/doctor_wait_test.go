package main

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
)

func TestDoctorWaitsOnlyForReplication(t *testing.T) {
	const replication, data = `{"name":"replication","status":"failed"}`, `{"name":"data","status":"failed"}`
	for _, c := range []struct {
		checks        string
		lasts, waited time.Duration
		ok            bool
	}{
		{replication, time.Second, time.Second, true},
		{replication, time.Hour, replicationWait + replicationPoll, false},
		{replication + "," + data, time.Second, 0, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			d, err := awaitReplication(t.Context(), func() (d adminapi.Diagnosis, err error) {
				if time.Since(start) >= c.lasts {
					return adminapi.Diagnosis{OK: true}, nil
				}
				err = json.Unmarshal([]byte(`{"checks":[`+c.checks+`]}`), &d)
				return d, err
			})
			if err != nil || d.OK != c.ok || time.Since(start) != c.waited {
				t.Errorf("%s for %v: ok is %v after %v, %v", c.checks, c.lasts, d.OK, time.Since(start), err)
			}
		})
	}
}
