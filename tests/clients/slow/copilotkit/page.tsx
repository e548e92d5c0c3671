// CopilotKit's own chat, for the thread in the URL's fragment. The tool `locate` runs in the page.
import { CopilotChat, CopilotKitProvider, useDefaultRenderTool, useFrontendTool } from '@copilotkit/react-core/v2';
import '@copilotkit/react-core/v2/styles.css';
import { createRoot } from 'react-dom/client';

function Chat() {
  useFrontendTool({ name: 'locate', description: 'Finds the user', handler: async () => 'Oslo' });
  useDefaultRenderTool();
  return <CopilotChat threadId={location.hash.slice(1)} />;
}

createRoot(document.querySelector('main')!).render(
  <CopilotKitProvider runtimeUrl="/api">
    <div style={{ height: '95vh' }}>
      <Chat />
    </div>
  </CopilotKitProvider>,
);
