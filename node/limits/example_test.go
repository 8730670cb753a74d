package limits_test

import (
	"errors"
	"fmt"

	"github.com/tokenring/tokenring/node/limits"
)

// A limits file gives one key more than the others.
func Example() {
	set, err := limits.Parse([]byte(`
limits:
  - name: api
    rate: 100/m
    burst: 20
    overrides:
      - {key: "user:7", burst: 500}
`), limits.Allow)
	if err != nil {
		panic(err)
	}
	fmt.Println(set.Resolve("api", "user:1").Limit.Burst(), set.Resolve("api", "user:7").Limit.Burst())
	// Output: 20 500
}

// The error lists every mistake in the file, with its line.
func ExampleParse_errors() {
	_, err := limits.Parse([]byte(`limits:
  - name: api
    rate: 100
  - name: api
    quota: 1000/day
`), limits.Allow)
	if invalid, ok := errors.AsType[*limits.FileError](err); ok {
		invalid.File = "limits.yaml"
		fmt.Println(invalid)
	}
	// Output:
	// limits.yaml:3: limits[0].rate: "100" is not a rate: the period is missing: expected a slash and a unit, such as 100/minute
	// limits.yaml:4: limits[1].name: "api" is given twice, first on line 2
}

// An override for a network applies to each address in it.
func ExampleSet_Resolve() {
	set, err := limits.Parse([]byte(`
limits:
  - name: login
    rate: 5/m
    overrides:
      - {key: 10.0.0.0/8, unlimited: true}
`), limits.Allow)
	if err != nil {
		panic(err)
	}
	fmt.Println("burst outside:", set.Resolve("login", "192.0.2.1").Limit.Burst())
	fmt.Println("inside is unlimited:", set.Resolve("login", "10.1.2.3").Unlimited)
	fmt.Println("search is defined:", set.Resolve("search", "10.1.2.3") != nil)
	// Output:
	// burst outside: 5
	// inside is unlimited: true
	// search is defined: false
}

// A check can name a plan. If the limit lacks that plan, its own parameters apply.
func ExampleRule_Choose() {
	set, err := limits.Parse([]byte(`
limits:
  - name: api
    quota: 1000/month
    plans:
      pro: {quota: 100000/month}
`), limits.Allow)
	if err != nil {
		panic(err)
	}
	for _, plan := range []string{"pro", "gold"} {
		rule, choice := set.Resolve("api", "user:7").Choose(plan, 0)
		fmt.Println(plan, rule.Limit.Burst(), "unknown:", choice.Unknown)
	}
	// Output:
	// pro 100000 unknown: false
	// gold 1000 unknown: true
}
