package request

import "github.com/tokenring/tokenring/node"

// A Response is the outcome of one Request.
type Response struct {
	*node.Answer               // of the whole request
	Results      []node.Answer // one for each of Request.Limits, or nil; to be ignored if Err is set
}

// FirstResponse returns the response to the first request of a batch. A request has one entry in checks and answers for
// each of its limits, and parts is how many the first one has. The response shares memory with answers.
func FirstResponse(checks []node.Check, answers []node.Answer) (r Response, parts int) {
	for parts = 1; parts < len(checks) && checks[parts-1].Joint; {
		parts++
	}
	if !checks[0].Itemized {
		return Response{Answer: &answers[0]}, parts
	}
	return Response{Answer: new(node.Verdict(answers[:parts])), Results: answers[:parts]}, parts
}
