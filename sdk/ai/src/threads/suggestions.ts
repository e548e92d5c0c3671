// Disables CopilotKit's route `suggest`, which runs an agent in any thread, without a login or a runner.
//
// CopilotKit gives a runner no reference to its runtime, so the check is added to the prototype of `CopilotRuntime`,
// where it applies only to the runtimes of protected runners. That does not reach another class of runtime, or another
// copy of the package. A runner therefore serves no request until the check has run for it, there or as a hook.
import { type AgentRunner, CopilotRuntime, type RouteInfo } from '@copilotkit/runtime/v2';

type Middleware = NonNullable<CopilotRuntime['beforeRequestMiddleware']>;

/** For each protected runner, whether a request has passed through the check. */
const isChecked = new WeakMap<AgentRunner, boolean>();
let isInstalled = false;

function check(runner: AgentRunner | undefined, isSuggestion: boolean): void {
  if (runner) {
    isChecked.set(runner, true);
  }
  if (isSuggestion) {
    throw new Response('Generated suggestions are disabled.', { status: 403 });
  }
}

/** A hook for `onBeforeHandler` that rejects the route `suggest`. A `CopilotRuntime` does not need it. */
export function rejectSuggestions({ route, runtime }: { route: RouteInfo; runtime?: { runner: AgentRunner } }): void {
  check(runtime?.runner, route.method === 'agent/suggest');
}

/** Recognizes the route by its path, or by the body if the handler has the mode `single-route`. */
async function isSuggestion(request: Request, path: string): Promise<boolean> {
  const segments = path.split('/').filter(Boolean);
  if (segments.at(-3) === 'agent' && segments.at(-1) === 'suggest') {
    return true;
  }
  if (!request.headers.get('content-type')?.includes('application/json')) {
    return false;
  }
  const body: unknown = await request
    .clone()
    .json()
    .catch(() => undefined);
  return Object(body).method === 'agent/suggest';
}

/** Adds the check after the application's own middleware, which can replace the request. */
function withCheck(own: Middleware | undefined): Middleware {
  return async (context) => {
    const request = (await own?.(context)) ?? context.request;
    check(context.runtime.runner, await isSuggestion(request, context.path));
    return request;
  };
}

/** Makes every `CopilotRuntime` with this runner reject the route `suggest`. */
export function protect(runner: AgentRunner): void {
  isChecked.set(runner, false);
  const inherited = Object.getOwnPropertyDescriptor(CopilotRuntime.prototype, 'beforeRequestMiddleware')?.get;
  if (inherited && !isInstalled) {
    isInstalled = true;
    Object.defineProperty(CopilotRuntime.prototype, 'beforeRequestMiddleware', {
      get(this: CopilotRuntime) {
        return isChecked.has(this.runner) ? withCheck(inherited.call(this)) : inherited.call(this);
      },
    });
  }
}

/** Throws if the runner's runtime would serve the route `suggest`. */
export function requireProtection(runner: AgentRunner): void {
  if (!isChecked.get(runner)) {
    throw new Error(
      "the route suggest is open to visitors: use CopilotRuntime from @copilotkit/runtime/v2, or set the handler's " +
        'hook onBeforeHandler to rejectSuggestions',
    );
  }
}
