// What matters for inference in the types of Express. Debian's package of them is incomplete.
declare module "express" {
  type HttpRequest = import("../../../../transport/client/nodejs").HttpRequest;
  type HttpResponse = import("../../../../transport/client/nodejs").HttpResponse;
  export interface Request<Params = object> extends HttpRequest {
    params: Params;
    get(name: string): string | undefined;
  }
  export interface Response<Body = unknown> extends HttpResponse {
    send(body: Body): this;
  }
  interface Next {
    (error?: unknown): void;
    (signal: "route"): void;
  }
  export function get<Params = object, Body = unknown>(path: string, ...handlers: ((req: Request<Params>, res: Response<Body>, next: Next) => void)[]): void;
}
