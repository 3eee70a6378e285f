# A provider returns truncated JSON, and then a tool call that lacks its arguments.
apiVersion: raftchaos.io/v1
kind: ChaosOrchestration
metadata: {name: malformed-response}
spec:
  variables:                        # --set NAME=VALUE
    url: "http://shop.example/"           # your service
    proxy: provider                       # to the provider
    seconds: 30                           # of each step
  description: Does the service survive responses that it cannot parse?
  steadyState:
    - {name: the service answers, type: http, parameters: {url: "{{ url }}"}, timeoutSeconds: baseline}
  steps:
    - name: the JSON ends early
      scenario: http_modify
      durationSeconds: "{{ seconds }}"
      parameters: {proxy: "{{ proxy }}", keepBytes: 40}
    - name: a call without arguments
      scenario: http_modify
      durationSeconds: "{{ seconds }}"
      parameters:
        proxy: "{{ proxy }}"
        setHeaders: {Content-Type: application/json}
        body: >-                    # as OpenAI writes it; insert the name of one of your tools
          {"id": "1", "object": "chat.completion", "choices": [{"index": 0, "finish_reason": "tool_calls", "message":
          {"role": "assistant", "tool_calls": [{"id": "call_1", "type": "function", "function": {"name": "search"}}]}}]}
